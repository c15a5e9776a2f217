//! How the work on an archive informs its user.

/// Receives messages and progress from any thread.
pub trait Reporter: Send + Sync {
    /// Reports an ordinary event.
    fn note(&self, text: &str);

    /// Reports a problem that does not stop the work.
    fn warn(&self, text: &str);

    /// Begins a step that processes about this many bytes.
    fn begin_step(&self, name: &'static str, bytes: u64);

    /// Counts the bytes that the current step has processed.
    fn advance(&self, bytes: u64);

    /// Ends the current step.
    fn end_step(&self);
}

/// A step of the work, which ends when this is dropped.
pub struct Step<'a>(&'a dyn Reporter);

impl<'a> Step<'a> {
    /// Begins a step that processes about this many bytes.
    pub fn begin(reporter: &'a dyn Reporter, name: &'static str, bytes: u64) -> Step<'a> {
        reporter.begin_step(name, bytes);
        Step(reporter)
    }

    /// Counts the bytes that the step has processed.
    pub fn advance(&self, bytes: u64) {
        self.0.advance(bytes);
    }
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        self.0.end_step();
    }
}
