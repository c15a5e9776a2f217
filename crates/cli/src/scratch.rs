//! The temporary file that keeps large values out of memory during a restore or a takeover.

use std::path::{self, Path};
use std::sync::Arc;

use kvstore::value_files::ValueFiles;

use crate::exit::Exit;
use crate::failure::Failure;

/// Creates it on the disk of a data directory, which may not exist yet. The system's temporary
/// directory is not used, because it may be in memory.
pub(crate) fn scratch_for(data: &Path) -> Result<Arc<ValueFiles>, Failure> {
    let absolute = path::absolute(data).unwrap_or_default();
    let directory = absolute.ancestors().find(|it| it.is_dir()).unwrap_or(data);
    let file = tempfile::tempfile_in(directory);
    Ok(ValueFiles::scratch(file.map_err(|error| Failure::file("write to", directory, &error))?))
}

/// The failure to write or read that file.
pub(crate) fn failure(why: String) -> Failure {
    Failure::new(Exit::Unexpected, why)
        .hint("check the disk of the data directory and its free space, then try again")
}
