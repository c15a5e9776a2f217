//! Replacing etcd: its snapshot files, its command line, membership through its API, and imports.
