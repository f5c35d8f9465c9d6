//! Named integers: the representation of every enumeration on the wire.
//!
//! Invariant: an unassigned number can be decoded, compared and sent on unchanged.

/// Defines a newtype over an integer with named constants. It can also hold unknown values.
macro_rules! wire_code {
    ($(#[$doc:meta])* $name:ident($raw:ty) { $($(#[$constant_doc:meta])* $constant:ident = $value:expr,)+ }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
        #[serde(transparent)]
        pub struct $name($raw);

        impl $name {
            $($(#[$constant_doc])* pub const $constant: Self = Self($value);)+

            /// Creates a value from its number, assigned or not.
            pub const fn new(raw: $raw) -> Self {
                Self(raw)
            }

            /// The number.
            pub const fn get(self) -> $raw {
                self.0
            }

            /// The name of the value, if it has one.
            pub const fn name(self) -> Option<&'static str> {
                match self {
                    $(Self::$constant => Some(stringify!($constant)),)+
                    _ => None,
                }
            }
        }

        impl std::fmt::Debug for $name {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                match self.name() {
                    Some(name) => f.write_str(name),
                    None => write!(f, concat!(stringify!($name), "({:#x})"), self.0),
                }
            }
        }
    };
}

pub(crate) use wire_code;
