//! The rule about files: none imports one that needs it itself.

use std::collections::BTreeMap;

use super::Violation;
use super::source::Source;

/// Files that import each other in a circle, among those whose paths begin with `folder`, such as
/// `crates/kvstore/src/server/`. A file that another one needs can then be read before it, and
/// whoever changes it knows where that ends.
pub fn import_circles(files: &[Source], folder: &str) -> Vec<Violation> {
    let files = files.iter().filter(|file| file.path().starts_with(folder));
    let files: BTreeMap<String, &Source> =
        files.map(|file| (module_of(file.path(), folder), file)).collect();
    let imports: BTreeMap<&str, Vec<(usize, &str)>> = files
        .iter()
        .map(|(module, file)| (module.as_str(), imports_of(module, file, folder, &files)))
        .collect();
    let mut violations = Vec::new();
    for (module, imported) in &imports {
        for (line, target) in imported {
            if leads_to(&imports, target, module) {
                let what = format!("imports `{target}`, which needs this file");
                violations.extend(files.get(*module).map(|file| file.violation(*line, what)));
            }
        }
    }
    violations
}

/// Top-level modules of the crate in `folder`, such as `crates/cli/src/`, that need each other.
pub fn module_cycles(files: &[Source], folder: &str) -> Vec<Violation> {
    let mut uses = Vec::new();
    for file in files {
        let Some(path) = file.path().strip_prefix(folder) else { continue };
        let module = path.split(['/', '.']).next().unwrap_or_default();
        let code = file.product_lines().filter(|(_, line)| !line.trim().starts_with("//"));
        for (number, line) in code {
            let named = line.split("crate::").skip(1).flat_map(modules_in);
            uses.extend(named.filter(|it| *it != module).map(|it| (file, module, number, it)));
        }
    }
    let mut imports = BTreeMap::<_, Vec<_>>::new();
    for (_, module, line, target) in &uses {
        imports.entry(*module).or_default().push((*line, *target));
    }
    let cyclic = uses.iter().filter(|(_, module, _, target)| leads_to(&imports, target, module));
    let violation = |(file, _, line, target): &(&Source, &str, usize, &str)| {
        file.violation(*line, format!("uses `{target}`, which needs this module"))
    };
    cyclic.map(violation).collect()
}

/// The first name of a path, or of each path in braces.
fn modules_in(path: &str) -> Vec<&str> {
    let paths = path.strip_prefix('{').map_or(vec![path], |list| list.split(", ").collect());
    let is_end = |it: char| !it.is_alphanumeric() && it != '_';
    paths.into_iter().filter_map(|path| path.split(is_end).next()).collect()
}

/// The module that a file is: `a::b` for `a/b.rs` and `a/b/mod.rs`.
fn module_of(path: &str, folder: &str) -> String {
    let path = path.trim_start_matches(folder).trim_end_matches(".rs").trim_end_matches("/mod");
    if path == "mod" { String::new() } else { path.replace('/', "::") }
}

/// The modules that a file imports from, with the lines at which it does.
fn imports_of<'f>(
    module: &str,
    file: &Source,
    folder: &str,
    files: &'f BTreeMap<String, &Source>,
) -> Vec<(usize, &'f str)> {
    let root = folder.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let mut found = Vec::new();
    let mut statement = String::new();
    let mut begun = 0;
    for (number, line) in file.product_lines() {
        let line = line.trim();
        if statement.is_empty() {
            let Some((_, rest)) = line.split_once("use ").filter(|(before, _)| {
                before.is_empty() || before.starts_with("pub") && !before.contains("//")
            }) else {
                continue;
            };
            (statement, begun) = (rest.to_owned(), number);
        } else {
            statement.push_str(line);
        }
        if !statement.ends_with(';') {
            continue;
        }
        for path in expand(statement.trim_end_matches(';')) {
            let absolute = absolute(&path, module, root);
            let target = absolute.and_then(|path| defining(&path, files));
            let target = target.filter(|target| *target != module).map(|target| (begun, target));
            found.extend(target.filter(|target| !found.contains(target)));
        }
        statement.clear();
    }
    found
}

/// `a::{b, c::d}` as `a::b` and `a::c::d`.
fn expand(tree: &str) -> Vec<String> {
    let Some((before, rest)) = tree.split_once('{') else {
        return vec![tree.split(" as ").next().unwrap_or_default().trim().to_owned()];
    };
    let inside = rest.rsplit_once('}').map_or(rest, |(inside, _)| inside);
    let (mut depth, mut parts) = (0, vec![String::new()]);
    for character in inside.chars() {
        match character {
            '{' => depth += 1,
            '}' => depth -= 1,
            ',' if depth == 0 => {
                parts.push(String::new());
                continue;
            }
            _ => {}
        }
        parts.last_mut().expect("it begins with one").push(character);
    }
    let parts = parts.iter().map(|part| part.trim()).filter(|part| !part.is_empty());
    parts.flat_map(|part| expand(&format!("{before}{part}"))).collect()
}

/// A path below the folder's own module, whose name is `root`.
fn absolute(path: &str, module: &str, root: &str) -> Option<String> {
    let below = |module: &str, rest: &str| match module {
        "" => rest.to_owned(),
        module => format!("{module}::{rest}"),
    };
    let inside = format!("crate::{root}::");
    if let Some(rest) = path.strip_prefix(&inside) {
        return Some(rest.to_owned());
    }
    if let Some(rest) = path.strip_prefix("self::") {
        return Some(below(module, rest));
    }
    let mut module = (!module.is_empty()).then_some(module)?;
    let mut rest = path.strip_prefix("super::")?;
    module = module.rsplit_once("::").map_or("", |(parent, _)| parent);
    while let Some(higher) = rest.strip_prefix("super::") {
        module = module.rsplit_once("::").map_or("", |(parent, _)| parent);
        rest = higher;
    }
    Some(below(module, rest))
}

/// The module of the file that an item's path leads to.
fn defining<'f>(path: &str, files: &'f BTreeMap<String, &Source>) -> Option<&'f str> {
    let mut path = path;
    loop {
        if let Some((module, _)) = files.get_key_value(path) {
            return Some(module);
        }
        path = path.rsplit_once("::")?.0;
    }
}

fn leads_to(imports: &BTreeMap<&str, Vec<(usize, &str)>>, from: &str, to: &str) -> bool {
    let (mut seen, mut next) = (vec![from], vec![from]);
    while let Some(module) = next.pop() {
        if module == to {
            return true;
        }
        for (_, imported) in imports.get(module).into_iter().flatten() {
            if !seen.contains(imported) {
                seen.push(imported);
                next.push(imported);
            }
        }
    }
    false
}
