//! Plants many bugs in one copy, each behind a switch. A function that patches change gets all its
//! bodies there:
//!
//! ```text
//! fn it() { if planted::is_on(1) { one } else if planted::is_on(2) { another } else { its own } }
//! ```
//!
//! What a patch changes outside of functions cannot be switched: such a bug needs a copy of its
//! own.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::ops::Range;

use super::Trouble;
use super::build::{Build, BuildError};
use super::catcher::Catcher;
use super::functions::Outline;
use super::patch::Bug;
use super::planted;
use super::tree::{Files, Tree};

/// Where the module stands that says which bug is switched on, and what declares it.
const MODULE: &str = "crates/wal/src/planted.rs";
const MODULE_PARENT: &str = "crates/wal/src/lib.rs";
const MODULE_DECLARATION: &str = "\n#[doc(hidden)]\npub mod planted;\n";

/// Which bugs are planted in a copy.
#[derive(Debug, Default)]
pub struct Planted {
    /// Those that can be switched on.
    pub together: Vec<Bug>,
    /// Those that cannot, and why.
    pub alone: Vec<(Bug, String)>,
}

impl Planted {
    /// None is planted yet.
    ///
    /// # Errors
    /// The copy cannot be restored.
    pub fn one_by_one(tree: &Tree, bugs: Vec<Bug>) -> Result<Planted, Trouble> {
        tree.restore()?;
        let alone = bugs.into_iter().map(|bug| (bug, "as asked for".to_owned()));
        Ok(Planted { together: Vec::new(), alone: alone.collect() })
    }

    /// Without those that are not among `bugs`.
    #[must_use]
    pub fn only(mut self, bugs: &[Bug]) -> Planted {
        self.together.retain(|bug| bugs.contains(bug));
        self.alone.retain(|(bug, _)| bugs.contains(bug));
        self
    }
}

/// Another body for a function: the function's number in its file, and the body.
type Body = (usize, String);

/// The bodies that a bug brings, by file.
type Bodies = BTreeMap<String, Vec<Body>>;

/// The lines of the copy that belong to a bug.
#[derive(Debug, PartialEq)]
struct Place {
    bug: String,
    file: String,
    lines: Range<usize>,
}

/// Makes the copy one that holds all of these bugs, as far as they can be switched, and builds the
/// searches from it.
///
/// # Errors
/// The copy does not build, whatever is planted.
pub fn plant_together(tree: &Tree, bugs: &[Bug]) -> Result<Planted, Trouble> {
    let mut planted = Planted::default();
    let mut switched: Vec<(&Bug, Bodies)> = Vec::new();
    for bug in bugs {
        match bodies(tree, bug) {
            Ok(bodies) => switched.push((bug, bodies)),
            Err(why) => planted.alone.push((bug.clone(), why.to_string())),
        }
    }
    loop {
        let (files, places) = compose(tree, &switched)?;
        tree.make(&files)?;
        let searches = Catcher::Simulator.arguments();
        let Err(error) = Build::of(tree).programs(searches) else { break };
        let refused = owners(&places, &error);
        if refused.is_empty() {
            return Err(error.into());
        }
        for (bug, _) in switched.extract_if(.., |(bug, _)| refused.contains(&bug.name)) {
            planted.alone.push((bug.clone(), "does not build among the others".into()));
        }
    }
    planted.together = switched.into_iter().map(|(bug, _)| bug.clone()).collect();
    Ok(planted)
}

/// The bugs in whose lines the compiler finds errors.
fn owners(places: &[Place], error: &BuildError) -> BTreeSet<String> {
    let is_hit = |place: &&Place| {
        error.places.iter().any(|(file, line)| place.file == *file && place.lines.contains(line))
    };
    places.iter().filter(is_hit).map(|place| place.bug.clone()).collect()
}

/// What a bug changes, if those are bodies of functions and nothing else.
fn bodies(tree: &Tree, bug: &Bug) -> Result<Bodies, Trouble> {
    let mut all = Bodies::new();
    for (file, patched) in tree.patched(bug)? {
        let changed = changed_bodies(&tree.original(&file)?, &patched);
        let changed = changed.ok_or_else(|| Trouble::new(&file, "changed outside of functions"))?;
        all.insert(file, changed);
    }
    Ok(all)
}

fn changed_bodies(original: &str, patched: &str) -> Option<Vec<Body>> {
    let (one, other) = (Outline::of(original), Outline::of(patched));
    let pairs = one.bodies.iter().zip(&other.bodies).enumerate();
    let changed =
        pairs.filter(|(_, (one, other))| original[(*one).clone()] != patched[(*other).clone()]);
    let changed = changed.map(|(number, (_, other))| (number, patched[other.clone()].to_owned()));
    (one.around == other.around).then(|| changed.collect())
}

/// The files of the copy that differ from the product's, and which lines there belong to whom.
fn compose(tree: &Tree, switched: &[(&Bug, Bodies)]) -> Result<(Files, Vec<Place>), Trouble> {
    let mut files = Files::from([
        (MODULE.to_owned(), include_str!("planted.rs").to_owned()),
        (MODULE_PARENT.to_owned(), tree.original(MODULE_PARENT)?),
    ]);
    let mut places = Vec::new();
    let changed: BTreeSet<&String> =
        switched.iter().flat_map(|(_, bodies)| bodies.keys()).collect();
    for file in changed {
        let of_file = |(bug, bodies): &'_ (&Bug, Bodies)| {
            let bodies = bodies.get(file).cloned().unwrap_or_default();
            bodies.into_iter().map(|(number, body)| (number, bug.name.clone(), body)).collect()
        };
        let bodies: Vec<Vec<(usize, String, String)>> = switched.iter().map(of_file).collect();
        let (text, found) = add_bodies(file, &tree.original(file)?, &bodies.concat());
        files.insert(file.clone(), text);
        places.extend(found);
    }
    if let Some(parent) = files.get_mut(MODULE_PARENT) {
        parent.push_str(MODULE_DECLARATION);
    }
    Ok((files, places))
}

/// Gives functions of a file further bodies: each with the number of its function and its bug.
fn add_bodies(
    file: &str,
    original: &str,
    bodies: &[(usize, String, String)],
) -> (String, Vec<Place>) {
    let module = if file.starts_with("crates/wal/") { "crate" } else { "::wal" };
    let (mut text, mut places, mut copied) = (String::new(), Vec::new(), 0);
    for (number, function) in Outline::of(original).bodies.into_iter().enumerate() {
        let mut others = bodies.iter().filter(|(of, ..)| *of == number).peekable();
        if others.peek().is_none() {
            continue;
        }
        text.push_str(&original[copied..function.start]);
        text.push('{');
        for (_, bug, body) in others {
            let first = text.lines().count();
            let switch = planted::number(bug);
            let _ =
                write!(text, " if {module}::planted::is_on({switch}) /* {bug} */ {body}\n else");
            let lines = first..text.lines().count();
            places.push(Place { bug: bug.clone(), file: file.to_owned(), lines });
        }
        let _ = write!(text, " {} }}", &original[function.clone()]);
        copied = function.end;
    }
    text.push_str(&original[copied..]);
    (text, places)
}

#[cfg(test)]
mod tests {
    use super::*;

    const PRODUCT: &str = "const A: u8 = 1;\nfn one() { 1 }\nfn two() {\n    2\n}\n";

    #[test]
    fn a_function_gets_a_body_for_each_bug_that_changes_it() {
        let bodies = ["{ 3 }", "{ 4 }"].map(|body| {
            let patched = PRODUCT.replace("{ 1 }", body);
            assert_eq!(changed_bodies(PRODUCT, &patched), Some(vec![(0, body.to_owned())]));
            (0, format!("bug {body}"), body.to_owned())
        });
        let (text, places) = add_bodies("crates/raft/src/it.rs", PRODUCT, &bodies);
        let [three, four] = ["bug { 3 }", "bug { 4 }"].map(planted::number);
        let wanted = format!(
            "fn one() {{ if ::wal::planted::is_on({three}) /* bug {{ 3 }} */ {{ 3 }}\n \
             else if ::wal::planted::is_on({four}) /* bug {{ 4 }} */ {{ 4 }}\n else {{ 1 }} }}\n"
        );
        assert!(text.contains(&wanted), "{text}");
        assert!(text.ends_with("fn two() {\n    2\n}\n"), "{text}");
        let error = |line| BuildError {
            places: vec![("crates/raft/src/it.rs".into(), line)],
            why: String::new(),
        };
        assert_eq!(owners(&places, &error(2)), BTreeSet::from(["bug { 3 }".to_owned()]));
        assert_eq!(owners(&places, &error(6)), BTreeSet::new());
    }

    #[test]
    fn a_bug_outside_of_functions_cannot_be_switched() {
        assert_eq!(changed_bodies(PRODUCT, &PRODUCT.replace("= 1", "= 2")), None);
        assert_eq!(changed_bodies(PRODUCT, &PRODUCT.replace("one()", "one(_: u8)")), None);
    }
}
