//! Health checks and metrics.
