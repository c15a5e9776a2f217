//! What became of bugs, for people and for programs.

use std::collections::BTreeMap;
use std::fmt;

use serde_json::{Value, json};

use super::catcher::{Catcher, Kind};
use super::hunt::Hunt;
use super::proof::Proof;

/// Lines of columns, as wide as their widest cell.
pub struct Table {
    rows: Vec<Vec<String>>,
}

impl Table {
    /// With these words above its columns.
    #[must_use]
    pub fn new(head: &[&str]) -> Table {
        Table { rows: vec![head.iter().map(ToString::to_string).collect()] }
    }

    /// Adds a line.
    pub fn add(&mut self, row: Vec<String>) {
        self.rows.push(row);
    }
}

impl fmt::Display for Table {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| cell.chars().count()).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        for row in &self.rows {
            let cells = row.iter().zip(&widths).map(|(cell, width)| format!("{cell:<width$}"));
            let line = cells.collect::<Vec<_>>().join("  ");
            writeln!(formatter, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

fn or_dash<T: ToString>(value: Option<T>) -> String {
    value.map_or("-".into(), |value| value.to_string())
}

/// One line for each bug.
#[must_use]
pub fn hunts(hunts: &[Hunt]) -> Table {
    let mut table =
        Table::new(&["bug", "caught by", "kind", "what", "seed", "after seeds", "cpu s"]);
    hunts.iter().for_each(|hunt| table.add(row(hunt)));
    table
}

/// What became of one bug, in the columns of [`hunts`].
#[must_use]
pub fn row(hunt: &Hunt) -> Vec<String> {
    let (by, what, seed) = match (&hunt.result, &hunt.bug.needs) {
        (Ok(Some(catch)), _) => (catch.catcher.to_string(), catch.what.clone(), catch.seed),
        (Ok(None), Some(needs)) => ("NOT CAUGHT".into(), format!("needs {needs}"), None),
        (Ok(None), None) => ("NOT CAUGHT".into(), String::new(), None),
        (Err(trouble), _) => ("ERROR".into(), trouble.to_string().replace('\n', " "), None),
    };
    let seconds = format!("{:.2}", hunt.cpu_seconds);
    let kind = or_dash(hunt.kind());
    vec![hunt.bug.name.clone(), by, kind, what, or_dash(seed), hunt.seeds.to_string(), seconds]
}

/// How many were noticed, and what that means.
#[must_use]
pub fn summary(hunts: &[Hunt]) -> String {
    let mut kinds: BTreeMap<Kind, u64> = BTreeMap::new();
    hunts.iter().filter_map(Hunt::kind).for_each(|kind| *kinds.entry(kind).or_default() += 1);
    let caught: u64 = kinds.values().sum();
    let each = kinds.iter().map(|(kind, count)| format!("{count} by {kind}"));
    let each = each.collect::<Vec<_>>().join(", ");
    let each = if each.is_empty() { each } else { format!(" ({each})") };
    format!("{caught} of {} caught{each}", hunts.len())
}

/// What each invariant is good for.
#[must_use]
pub fn proofs(proofs: &[Proof]) -> Table {
    let mut table = Table::new(&["invariant", "bug", "seed", "escapes", "without it"]);
    for Proof { invariant, bug, seed, instead, escaped } in proofs {
        let instead = match instead {
            None => "nothing notices it".to_string(),
            Some((what, at)) if *at == Some(*seed) => format!("{what}, at the same seed, later"),
            Some((what, at)) => format!("{what}, at seed {}", or_dash(*at)),
        };
        let escapes = format!("{escaped} seeds");
        table.add(vec![invariant.clone(), bug.clone(), seed.to_string(), escapes, instead]);
    }
    table
}

/// Everything of a hunt.
#[must_use]
pub fn to_json(first: u64, control: &[(Catcher, f64)], hunts: &[Hunt]) -> Value {
    let control = control.iter().map(|(catcher, cpu_seconds)| {
        json!({ "catcher": catcher.to_string(), "cpu_seconds": cpu_seconds })
    });
    let bugs = hunts.iter().map(|hunt| {
        let catch = hunt.result.as_ref().ok().and_then(Option::as_ref);
        json!({
            "bug": hunt.bug.name,
            "breaks": hunt.bug.breaks,
            "shipped": hunt.bug.shipped,
            "past": hunt.bug.past,
            "needs": hunt.bug.needs,
            "is_caught": hunt.is_caught(),
            "caught_by": catch.map(|catch| catch.catcher.to_string()),
            "kind": hunt.kind().map(|kind| kind.to_string()),
            "what": catch.map(|catch| &catch.what),
            "seed": catch.and_then(|catch| catch.seed),
            "seeds_before": hunt.seeds,
            "cpu_seconds": hunt.cpu_seconds,
            "error": hunt.result.as_ref().err().map(ToString::to_string),
        })
    });
    json!({
        "first_seed": first,
        "control": control.collect::<Vec<_>>(),
        "caught": hunts.iter().filter(|hunt| hunt.is_caught()).count(),
        "bugs": bugs.collect::<Vec<_>>(),
    })
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::super::catcher::{Catch, Ladder};
    use super::super::patch::{Bug, ProductCrate};
    use super::*;

    fn hunt(catcher: Option<Catcher>) -> Hunt {
        let bug = Bug {
            name: "some".into(),
            path: PathBuf::new(),
            breaks: String::new(),
            shipped: String::new(),
            past: String::new(),
            proves: None,
            noticed_by: None,
            needs: None,
            product_crate: ProductCrate::Raft,
            files: Vec::new(),
        };
        let catch = catcher.map(|catcher| Catch { catcher, what: "it".into(), seed: None });
        Hunt { bug, result: Ok(catch), cpu_seconds: 1.0, seeds: 2 }
    }

    #[test]
    fn a_golden_script_does_not_pass_for_an_invariant() {
        let catchers = Catcher::of(&hunt(None).bug, Ladder::Whole).iter().map(|it| hunt(Some(*it)));
        let hunts: Vec<Hunt> = catchers.chain([hunt(None)]).collect();
        let kinds: Vec<String> = hunts.iter().map(|hunt| row(hunt)[2].clone()).collect();
        assert_eq!(kinds, ["invariant", "invariant", "single case", "wording alone", "-"]);
        let said = "4 of 5 caught (2 by invariant, 1 by single case, 1 by wording alone)";
        assert_eq!(summary(&hunts), said);
    }
}
