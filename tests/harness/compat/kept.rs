//! Data directories as the repository keeps them. The files are the very ones that a server wrote,
//! but for the zeros at their ends: a segment of the log is made in its full length, and most of it
//! is zeros. A list beside them says how long each file was, and which directories there were.

use std::fs::{self, File};
use std::io::Write;
use std::os::unix::fs::FileTypeExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

/// The list's name. Each line has the length of a file, `-` for a directory or `s` for a socket,
/// and then the path.
const LIST: &str = "files.txt";

/// Everything below a directory, directories before what they hold.
fn below(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).expect("a directory can be listed");
    let mut paths: Vec<PathBuf> =
        entries.map(|entry| entry.expect("a directory can be listed").path()).collect();
    paths.sort();
    let with_content = |path: PathBuf| {
        let content = if path.is_dir() { below(&path) } else { Vec::new() };
        [path].into_iter().chain(content)
    };
    paths.into_iter().flat_map(with_content).collect()
}

/// Keeps a directory below `kept`, which is made anew.
///
/// # Panics
/// If it cannot be read or written.
pub fn keep(directory: &Path, kept: &Path) {
    if kept.exists() {
        fs::remove_dir_all(kept).expect("what was kept before can be removed");
    }
    fs::create_dir_all(kept).expect("a directory can be made");
    let mut list = File::create(kept.join(LIST)).expect("the list can be made");
    for path in below(directory) {
        let name = path.strip_prefix(directory).expect("it lies below");
        let length = if path.is_dir() {
            fs::create_dir(kept.join(name)).expect("a directory can be made");
            "-".to_owned()
        } else if path.metadata().is_ok_and(|it| it.file_type().is_socket()) {
            "s".to_owned()
        } else {
            let content = fs::read(&path).expect("a file can be read");
            let end = content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
            fs::write(kept.join(name), &content[..end]).expect("a file can be written");
            content.len().to_string()
        };
        writeln!(list, "{length} {}", name.display()).expect("the list can be written");
    }
}

/// Makes a kept directory again, byte for byte.
///
/// # Panics
/// If a file is missing, or cannot be written.
pub fn restore(kept: &Path, directory: &Path) {
    let list = fs::read_to_string(kept.join(LIST)).expect("a kept directory has a list");
    for line in list.lines() {
        let (length, name) = line.split_once(' ').expect("a length and a path");
        let path = directory.join(name);
        if length == "-" {
            fs::create_dir_all(&path).expect("a directory can be made");
            continue;
        }
        if length == "s" {
            UnixListener::bind(&path).expect("a socket can be made");
            continue;
        }
        fs::copy(kept.join(name), &path).expect("a kept file can be copied");
        let file = File::options().write(true).open(&path).expect("it was just made");
        let length = length.parse().expect("the length of a file");
        file.set_len(length).expect("a file can be extended");
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::{below, keep, restore};

    #[test]
    fn a_directory_is_kept_without_its_zeros_and_comes_back_whole() {
        let scratch = tempfile::tempdir().unwrap();
        let [from, kept, back] = ["from", "kept", "back"].map(|name| scratch.path().join(name));
        fs::create_dir_all(from.join("log/empty")).unwrap();
        fs::create_dir(&back).unwrap();
        let files = [("log/1", [vec![7; 9], vec![0; 9000]].concat()), ("zeros", vec![0; 5])];
        for (name, content) in &files {
            fs::write(from.join(name), content).unwrap();
        }
        fs::write(from.join("nothing"), "").unwrap();
        for _ in 0..2 {
            keep(&from, &kept);
        }
        assert_eq!(fs::read(kept.join("log/1")).unwrap(), [7; 9]);
        // Empty directories are not in a repository.
        fs::remove_dir(kept.join("log/empty")).unwrap();
        restore(&kept, &back);
        for (name, content) in &files {
            assert_eq!(&fs::read(back.join(name)).unwrap(), content);
        }
        assert_eq!(below(&from).len(), below(&back).len());
    }
}
