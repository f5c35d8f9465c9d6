//! What a row of the table of operations holds, and the macro that turns the rows into code.

use std::fmt;
use std::marker::PhantomData;

use bytes::Bytes;

use crate::message::Body;
use crate::permission::Permission;

/// What an operation does to the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpEffect {
    /// Nothing.
    Read,
    /// It stores something in the course of publishing or consuming. Without a reply, its outcome
    /// is unknown.
    Write,
    /// As `Write`, but administrative: the audit log names it.
    Change,
}

/// The properties of every request of one operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpSpec {
    /// The code of the operation.
    pub code: u16,
    /// What it does to the cluster.
    pub effect: OpEffect,
    /// What the principal needs.
    pub permission: Permission,
    /// Its name in the audit log. A request with several kinds of change is named after its kind.
    pub audit_name: &'static str,
}

/// An operation with the types of its request and its reply.
pub struct Rpc<Request, Reply> {
    /// The properties of every request.
    pub spec: OpSpec,
    types: PhantomData<fn(Request) -> Reply>,
}

impl<Request: Body, Reply: Body> Rpc<Request, Reply> {
    pub(super) const fn new(spec: OpSpec) -> Self {
        let types = PhantomData;
        Self { spec, types }
    }

    /// The body of a reply to this operation.
    pub fn reply(self, reply: &Reply) -> Bytes {
        reply.to_bytes()
    }
}

// Derived implementations would require the same of both types.
impl<Request, Reply> Clone for Rpc<Request, Reply> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<Request, Reply> Copy for Rpc<Request, Reply> {}

impl<Request, Reply> fmt::Debug for Rpc<Request, Reply> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.spec.fmt(f)
    }
}

/// Defines `Op`, the module `rpc`, and the enum of the requests of clients. The `others` have no
/// handler among the requests of clients.
macro_rules! operations {
    (
        $(#[$enum_attribute:meta])*
        enum $enum_name:ident {$(
            $(#[$doc:meta])*
            $name:ident = $code:literal: $variant:ident($request:ty) -> $reply:ty,
                $effect:ident, $permission:ident, $audit_name:literal, |$body:ident| $resource:expr;
        )+}
        others {$(
            $(#[$other_doc:meta])*
            $other:ident = $other_code:literal;
        )+}
    ) => {
        $crate::wire_code::wire_code! {
            /// The operation that a request asks for.
            Op(u16) {
                $($(#[$doc])* $name = $code,)+
                $($(#[$other_doc])* $other = $other_code,)+
            }
        }

        impl<Request, Reply> $crate::operation::declare::Rpc<Request, Reply> {
            /// The operation.
            pub const fn op(self) -> Op {
                Op::new(self.spec.code)
            }
        }

        /// The operations that clients request.
        pub mod rpc {
            use super::*;

            $(
                $(#[$doc])*
                pub const $name: $crate::operation::declare::Rpc<$request, $reply> =
                    $crate::operation::declare::Rpc::new($crate::operation::declare::OpSpec {
                        code: $code,
                        effect: $crate::operation::declare::OpEffect::$effect,
                        permission: $crate::permission::Permission::$permission,
                        audit_name: $audit_name,
                    });
            )+

            /// All of them.
            pub const ALL: &[$crate::operation::declare::OpSpec] = &[$($name.spec,)+];
        }

        $(#[$enum_attribute])*
        #[derive(Clone, Debug)]
        pub enum $enum_name {
            $($(#[$doc])* $variant($request, $crate::operation::declare::Rpc<$request, $reply>),)+
        }

        impl $enum_name {
            /// Decodes the body of a request. `None`: the operation has no variant here.
            ///
            /// # Errors
            /// The body does not have the layout of the operation.
            pub fn decode(op: Op, body: &[u8]) -> Result<Option<Self>, $crate::message::DecodeError> {
                Ok(match op {
                    $(Op::$name => Some(Self::$variant($crate::message::Body::from_bytes(body)?, rpc::$name)),)+
                    _ => None,
                })
            }

            /// The properties of every request of this operation.
            pub const fn spec(&self) -> $crate::operation::declare::OpSpec {
                match self {
                    $(Self::$variant(_, rpc) => rpc.spec,)+
                }
            }

            /// What the permission is checked on.
            pub fn resource(&self) -> $crate::permission::Resource<'_> {
                match self {
                    $(Self::$variant($body, _) => $resource,)+
                }
            }
        }
    };
}

pub(super) use operations;
