//! The procedures of `docs/OPERATIONS.md`.
