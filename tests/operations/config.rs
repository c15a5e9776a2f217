//! `kvctl config check` and `kvctl config show`.
