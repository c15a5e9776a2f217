//! Memory and disk space are released after keys are deleted.
