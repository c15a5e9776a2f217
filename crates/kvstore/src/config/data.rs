//! Where a server keeps its data. `{id}` stands for its id, and nothing else for anything: what a
//! shell or another program replaces would become a directory of that very name, in whichever
//! directory the server was started, and an empty cluster in it.

use std::fs;
use std::path::{Path, PathBuf};

use super::{ConfigError, ConfigLocation};

/// The path of a data directory, in which `{id}` is replaced by the server's id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataPath {
    path: String,
    /// The configuration file, at whose directory a relative path starts.
    file: PathBuf,
    /// Where it was written; `None` if nowhere.
    place: Option<ConfigLocation>,
}

impl Default for DataPath {
    fn default() -> DataPath {
        DataPath { path: "./data/{id}".to_owned(), file: PathBuf::new(), place: None }
    }
}

impl DataPath {
    pub(super) fn new(path: &str, place: ConfigLocation) -> DataPath {
        DataPath { path: path.to_owned(), place: Some(place), ..DataPath::default() }
    }

    pub(super) fn in_file(self, file: &Path) -> DataPath {
        DataPath { file: file.to_owned(), ..self }
    }

    /// The directory of the server with this id. A relative path starts at the directory of the
    /// configuration file, unless that has no data and another likely place has.
    pub fn directory(&self, id: &str) -> PathBuf {
        let configured = self.next_to(&self.file, id);
        self.misplaced(id).filter(|_| !holds_data(&configured)).unwrap_or(configured)
    }

    fn next_to(&self, file: &Path, id: &str) -> PathBuf {
        file.parent().unwrap_or(Path::new("")).join(self.path.replace("{id}", id))
    }

    /// Another directory with data at the same relative path: from the working directory, where
    /// releases up to 0.1.2 put it, or from the target of the file, if that is a link.
    fn misplaced(&self, id: &str) -> Option<PathBuf> {
        let configured = self.next_to(&self.file, id).canonicalize().ok();
        let files = [Some(PathBuf::new()), self.file.canonicalize().ok()];
        let mut places = files.into_iter().flatten().map(|file| self.next_to(&file, id));
        places.find(|place| holds_data(place) && place.canonicalize().ok() != configured)
    }

    /// Checks that the path names one directory, and that nothing but `{id}` in it looks like a
    /// placeholder. Returns a warning if a directory is accepted only because it holds data.
    ///
    /// # Errors
    /// The path has something in it that is not replaced, or two directories have data.
    pub fn check(&self, id: &str) -> Result<Option<String>, ConfigError> {
        let (directory, configured) = (self.directory(id), self.next_to(&self.file, id));
        let place = self.place.clone();
        let place =
            place.unwrap_or(ConfigLocation { path: directory.clone(), line: None, key: None });
        let Some(misplaced) = self.misplaced(id) else {
            return judge(&self.path, &directory, place, "only {id} is expanded");
        };
        let has_both = holds_data(&configured);
        let [misplaced, configured] = [misplaced, configured].map(|it| absolute(&it));
        if has_both {
            let problem = format!("both {configured} and {misplaced} have data");
            let remedy = "set `data` in [node] to the absolute path of the right one".to_owned();
            return Err(ConfigError::Invalid { place, problem, remedy });
        }
        Ok(Some(format!(
            "the data is in {misplaced} instead of {configured}, so another way of starting the \
             server may not find it; set `data` in [node] to its absolute path"
        )))
    }
}

fn absolute(path: &Path) -> String {
    std::path::absolute(path).as_deref().unwrap_or(path).display().to_string()
}

/// The same for a directory that was named beside the configuration.
///
/// # Errors
/// The path has something in it that is not replaced.
#[cfg(feature = "server")]
pub(crate) fn check_directory(directory: &Path) -> Result<Option<String>, ConfigError> {
    let place = ConfigLocation { path: directory.to_owned(), line: None, key: None };
    let text = directory.to_string_lossy();
    match text.contains("{id}") && !holds_data(directory) {
        true => {
            let problem = "{id} is expanded only in the configuration file".to_owned();
            let remedy = "use the id of the server instead".to_owned();
            Err(ConfigError::Invalid { place, problem, remedy })
        }
        false => judge(&text, directory, place, "variables are not expanded here"),
    }
}

fn judge(
    path: &str,
    directory: &Path,
    place: ConfigLocation,
    rule: &str,
) -> Result<Option<String>, ConfigError> {
    let Some(found) = find_unreplaced(path) else { return Ok(None) };
    if holds_data(directory) {
        return Ok(Some(format!(
            "the name of the data directory {} contains a literal {found} ({rule}); the directory \
             is used because it already contains data",
            absolute(directory)
        )));
    }
    let problem = format!("\"{path}\" contains {found}, but {rule}");
    let variable = |name: &str| std::env::var(name).ok();
    let remedy = match replaced(path, variable) {
        Some(meant) => format!("use the full path: \"{meant}\""),
        None => "use the full path, such as \"/var/lib/kvctl/{id}\"".to_owned(),
    };
    Err(ConfigError::Invalid { place, problem, remedy })
}

fn holds_data(directory: &Path) -> bool {
    fs::read_dir(directory).is_ok_and(|mut files| files.next().is_some())
}

/// The first part of a path that looks as if something were to take its place.
pub(super) fn find_unreplaced(path: &str) -> Option<&str> {
    let mut rest = path;
    if let Some(piece) = piece_at(rest, true) {
        return Some(piece);
    }
    while let Some(at) = rest.find(['{', '$', '%', '`', '<']) {
        rest = rest.get(at..)?;
        if let Some(piece) = piece_at(rest, false) {
            return Some(piece);
        }
        // `{id}`, or a mere character.
        rest = rest.strip_prefix("{id}").or(rest.get(1..))?;
    }
    None
}

/// What at the beginning of `text` looks as if something were to take its place.
fn piece_at(text: &str, is_first: bool) -> Option<&str> {
    let is_word = |it: char| it.is_ascii_alphanumeric() || it == '_';
    let word = |from: usize| {
        let rest = text.get(from..)?;
        let end = rest.find(|it| !is_word(it)).unwrap_or(rest.len());
        (end > 0).then(|| text.get(..from + end))?
    };
    let through = |end: &str| text.find(end).and_then(|at| text.get(..at + end.len()));
    let mut characters = text.chars();
    match (characters.next()?, characters.next()) {
        ('~', None | Some('/')) if is_first => Some("~"),
        ('~', _) if is_first => word(1),
        ('{', _) if text.starts_with("{id}") => None,
        ('{', Some('{')) => through("}}"),
        ('{', _) => through("}"),
        ('$', Some('{')) => through("}"),
        ('$', Some('(')) => through(")"),
        ('$', _) => word(1),
        // What systemd replaces is one letter long, what Windows replaces ends as it begins.
        ('%', Some(second)) if second.is_ascii_alphabetic() => match through_pair(text) {
            Some(variable) => Some(variable),
            None => text.get(..2),
        },
        ('`', _) => through_pair(text),
        ('<', _) => through(">"),
        _ => None,
    }
}

/// From the first character to the next one like it, if there is none of a path between them.
fn through_pair(text: &str) -> Option<&str> {
    let mark = text.chars().next()?;
    let end = text.get(1..)?.find(mark)? + 2;
    text.get(..end).filter(|piece| !piece.contains('/'))
}

/// The path that was most likely meant, if everything in it is known.
fn replaced(path: &str, variable: impl Fn(&str) -> Option<String>) -> Option<String> {
    const PIECES_MAX: usize = 8;
    let mut meant = path.to_owned();
    for _ in 0..PIECES_MAX {
        let Some(found) = find_unreplaced(&meant).map(str::to_owned) else { return Some(meant) };
        let name = found.trim_matches(['$', '{', '}', '%', '<', '>', ' ']);
        let value = match name.to_ascii_lowercase().as_str() {
            "id" | "name" | "node" | "node_id" | "server" | "server_id" | "i" => "{id}".to_owned(),
            "~" | "h" => variable("HOME")?,
            _ if found.starts_with('$') => variable(name)?,
            _ => return None,
        };
        meant = meant.replacen(&found, &value, 1);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_id_is_replaced_and_whatever_else_looks_so_is_found() {
        for (path, found) in [
            ("~/kv/{id}", "~"),
            ("~", "~"),
            ("~ana/kv", "~ana"),
            ("$HOME/kv/{id}", "$HOME"),
            ("/srv/${DATA}/{id}", "${DATA}"),
            ("/srv/$(hostname)/{id}", "$(hostname)"),
            ("/srv/`hostname`", "`hostname`"),
            ("/srv/{ID}", "{ID}"),
            ("/srv/{ id }", "{ id }"),
            ("/srv/{{id}}", "{{id}}"),
            ("/srv/{id}/{name}", "{name}"),
            ("/srv/${id}", "${id}"),
            ("/srv/$id", "$id"),
            ("%h/kv/{id}", "%h"),
            ("/var/lib/kv/%i", "%i"),
            ("%LOCALAPPDATA%/kv", "%LOCALAPPDATA%"),
            ("/srv/<id>", "<id>"),
        ] {
            assert_eq!(find_unreplaced(path), Some(found), "{path}");
        }
        for path in ["./data/{id}", "/srv/{id}/{id}", "/srv/a~b/100%/x{", "/srv/$/%/<", "a/~"] {
            assert_eq!(find_unreplaced(path), None, "{path}");
        }
    }

    #[test]
    fn the_path_that_was_meant_is_offered_where_it_is_known() {
        let variable = |name: &str| (name == "HOME").then(|| "/home/ana".to_owned());
        let meant = |path| replaced(path, variable);
        for path in ["~/kv/{ID}", "$HOME/kv/${id}", "${HOME}/kv/<id>", "%h/kv/%i", "~/kv/{{id}}"] {
            assert_eq!(meant(path).as_deref(), Some("/home/ana/kv/{id}"), "{path}");
        }
        assert_eq!(meant("$DATA/{id}"), None);
        assert_eq!(meant("/srv/$(hostname)"), None);
    }
}
