//! Notices that a directory is empty only because its file system is not mounted.
//!
//! A server cannot tell that from a first start by the directory alone, so it asks `/etc/fstab`.
//!
//! A separate `init` command would catch more cases, but deployments of etcd have no such step. A
//! marker outside the directory would prevent a new start after `rm -r data`, and a container would
//! lose it together with its volume.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const TABLE: &str = "/etc/fstab";

/// Fails if `directory` belongs on a file system that should be mounted, and is not.
pub(super) fn refuse_unmounted(directory: &Path) -> io::Result<()> {
    let table = fs::read(TABLE).unwrap_or_default();
    let table = String::from_utf8_lossy(&table);
    let mounts = Vec::from_iter(table.lines().filter_map(Mount::parse));
    let above = mounts_above(&mounts, directory)?;
    // A bind mount shows its source, which may be on a file system that is not mounted.
    let sources = above.iter().filter_map(|mount| mount.bind_source.as_deref());
    let unmounted = |path: &Path| {
        mounts_above(&mounts, path).ok()?.into_iter().find(|mount| mount.lacks(&resolve(path)))
    };
    match [directory].into_iter().chain(sources).find_map(unmounted) {
        None => Ok(()),
        Some(Mount { point, .. }) => Err(io::Error::other(format!(
            "it has no data, and {} is not mounted although {TABLE} lists it\nhint: mount it; to \
             start empty without it, add the option `noauto` to its line",
            point.display()
        ))),
    }
}

/// Other mount points are not accessed, because an unreachable network file system would block.
fn mounts_above<'m>(mounts: &'m [Mount], directory: &Path) -> io::Result<Vec<&'m Mount>> {
    let (given, resolved) = (std::path::absolute(directory)?, resolve(directory));
    let is_above = |it: &&Mount| given.starts_with(&it.point) || resolved.starts_with(&it.point);
    Ok(mounts.iter().filter(is_above).collect())
}

/// A line of the table.
struct Mount {
    point: PathBuf,
    bind_source: Option<PathBuf>,
}

impl Mount {
    /// Returns `None` unless the line describes persistent storage that is mounted at boot.
    fn parse(line: &str) -> Option<Mount> {
        let mut fields = line.split_whitespace();
        let (source, point, kind) = (fields.next()?, fields.next()?, fields.next());
        let options = fields.next().unwrap_or_default();
        let has = |option| options.split(',').any(|it| it == option);
        let path = |field: &str| PathBuf::from(field.replace(r"\040", " "));
        let bind_source = (has("bind") || has("rbind")).then(|| path(source));
        let is_ignored = source.starts_with('#') || has("noauto") || kind == Some("tmpfs");
        (!is_ignored).then(|| Mount { point: path(point), bind_source })
    }

    /// Whether `directory` is below the mount point, but on the file system above it. The kernel's
    /// list of mounts would not tell, because systemd binds a service's directories to themselves.
    fn lacks(&self, directory: &Path) -> bool {
        let point = resolve(&self.point);
        let Some(parent) = point.parent().filter(|_| directory.starts_with(&point)) else {
            return false;
        };
        let identity = |path: &Path| path.metadata().ok().map(|it| (it.dev(), it.ino()));
        let device = |path: &Path| path.ancestors().find_map(identity).map(|(device, _)| device);
        let source = self.bind_source.as_deref().and_then(identity);
        // A bind mount further down may lead back to the file system above.
        [directory, &point].into_iter().all(|path| device(path) == device(parent))
            && (source.is_none() || source != identity(&point))
    }
}

/// The absolute path without symbolic links, as far as it exists.
fn resolve(path: &Path) -> PathBuf {
    let path = std::path::absolute(path).unwrap_or_default();
    let resolved = |it: &Path| Some(it.canonicalize().ok()?.join(path.strip_prefix(it).ok()?));
    path.ancestors().find_map(resolved).unwrap_or(path)
}
