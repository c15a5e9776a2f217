//! Who reads standard input.

/// Whether standard input is there for values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stdin {
    /// A command may read it.
    Free,
    /// A shell reads its lines from it.
    Taken,
}
