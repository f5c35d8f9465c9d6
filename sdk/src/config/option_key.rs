//! The name of an option, its default and what it does.

/// One option of a section.
#[derive(Debug, Clone, Copy)]
pub(super) struct OptionKey {
    /// The name without the section.
    pub(super) name: &'static str,
    /// The default as text. Empty: the option is not set.
    pub(super) default: &'static str,
    /// What it does, in Markdown.
    pub(super) about: &'static str,
}

impl OptionKey {
    pub(super) const fn new(
        name: &'static str,
        default: &'static str,
        about: &'static str,
    ) -> Self {
        Self {
            name,
            default,
            about,
        }
    }
}
