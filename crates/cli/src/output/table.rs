//! Tables. One look for all of them, and on a terminal never wider than that: where there is little
//! room a table shows fewer columns, then breaks its texts between words, and at last it is a list.
//! A pipe or a file gets all of it.
//!
//! `comfy-table` draws the table, but this file chooses the widths. The crate cannot choose columns
//! to hide, and its own layout breaks words.

use std::borrow::Cow;
use std::fmt;
use std::io;

use comfy_table::presets::UTF8_FULL_CONDENSED;
use comfy_table::{Cell, CellAlignment};
use unicode_width::UnicodeWidthStr;

use super::wrap::{beside, longest_word, wrap};

/// The width of a terminal that does not tell its own, as a serial line does.
const USUAL_WIDTH: usize = 80;

/// A text without spaces may be broken inside, but not into pieces shorter than this.
const PIECE_WIDTH_MIN: usize = 20;

/// A table under construction.
pub(crate) struct Table {
    names: Vec<String>,
    /// The columns that go when there is little room, first the one that says least.
    first_to_go: Vec<usize>,
    /// Columns of data, in which a word may have any length.
    data: Vec<usize>,
    rows: Vec<Vec<String>>,
}

/// How a table is drawn.
#[derive(Debug, PartialEq, Eq)]
enum Layout {
    /// These columns, each so wide.
    Columns(Vec<(usize, usize)>),
    /// Each row as a paragraph, with a line for each of its cells.
    List,
}

/// What a column needs.
#[derive(Clone, Copy)]
struct Needs {
    /// To show everything on one line.
    whole: usize,
    /// To break no word.
    words: usize,
}

impl Table {
    /// A table with these columns and no row yet.
    pub(crate) fn new(columns: &[&str]) -> Table {
        let names = columns.iter().map(ToString::to_string).collect();
        Table { names, first_to_go: Vec::new(), data: Vec::new(), rows: Vec::new() }
    }

    /// Names the columns that may be left out, first the one that says least.
    pub(crate) fn first_to_go(mut self, names: &[&str]) -> Table {
        self.first_to_go = self.places(names);
        self
    }

    /// Names the columns that hold data: keys, values, paths.
    pub(crate) fn data(mut self, names: &[&str]) -> Table {
        self.data = self.places(names);
        self
    }

    fn places(&self, names: &[&str]) -> Vec<usize> {
        let place = |name: &&str| self.names.iter().position(|other| other == name);
        names.iter().filter_map(place).collect()
    }

    /// Adds a row. Numbers are aligned to the right, except where they are data.
    pub(crate) fn row(&mut self, cells: Vec<String>) {
        self.rows.push(cells);
    }

    /// The table as it fits so many columns of a terminal, or all of it.
    fn fitted(&self, width: Option<usize>) -> String {
        let text = match self.layout(width) {
            Layout::Columns(columns) => self.as_columns(&columns, width),
            Layout::List => self.as_list(width.unwrap_or(USUAL_WIDTH)),
        };
        text.join("\n")
    }

    fn layout(&self, width: Option<usize>) -> Layout {
        let needs: Vec<Needs> = (0..self.names.len()).map(|column| self.needs(column)).collect();
        let Some(width) = width else {
            return Layout::Columns(needs.iter().map(|needs| needs.whole).enumerate().collect());
        };
        let mut shown: Vec<(usize, Needs)> = needs.into_iter().enumerate().collect();
        let mut first_to_go = self.first_to_go.iter();
        loop {
            if let Some(columns) = share(&shown, width) {
                return Layout::Columns(columns);
            }
            let Some(gone) = first_to_go.next() else { break };
            shown.retain(|(column, _)| column != gone);
        }
        for (column, needs) in &mut shown {
            if self.data.contains(column) {
                needs.words = needs.words.min(PIECE_WIDTH_MIN);
            }
        }
        share(&shown, width).map_or(Layout::List, Layout::Columns)
    }

    fn needs(&self, column: usize) -> Needs {
        let cells = self.rows.iter().filter_map(|row| row.get(column));
        let texts = || cells.clone().chain(self.names.get(column));
        Needs {
            whole: texts().map(|text| text.width()).max().unwrap_or(0),
            words: texts().map(|text| longest_word(text)).max().unwrap_or(0),
        }
    }

    fn as_columns(&self, columns: &[(usize, usize)], width: Option<usize>) -> Vec<String> {
        let mut table = comfy_table::Table::new();
        table.load_style(UTF8_FULL_CONDENSED).set_header(self.cells(&self.names, columns));
        table.add_rows(self.rows.iter().map(|row| self.cells(row, columns)));
        let mut lines: Vec<String> = table.lines().collect();
        let gone = (0..self.names.len()).filter(|column| !columns.iter().any(|it| it.0 == *column));
        let gone: Vec<&str> =
            gone.filter_map(|column| self.names.get(column)).map(|it| &**it).collect();
        if !gone.is_empty() {
            let text = format!("hidden columns: {}; use -o json", gone.join(", "));
            lines
                .extend(wrap(&text, width.unwrap_or(USUAL_WIDTH)).into_iter().map(Cow::into_owned));
        }
        lines
    }

    /// The cells of a row in these columns, each wrapped to the width of its column.
    fn cells(&self, row: &[String], columns: &[(usize, usize)]) -> Vec<Cell> {
        let cell = |(column, wide): &(usize, usize)| {
            let text = row.get(*column).map_or("", |text| text);
            let is_number =
                text.bytes().all(|it| it.is_ascii_digit()) && !self.data.contains(column);
            let alignment = if is_number { CellAlignment::Right } else { CellAlignment::Left };
            Cell::new(wrap(text, *wide).join("\n")).set_alignment(alignment)
        };
        columns.iter().map(cell).collect()
    }

    /// A paragraph for each row. What does not fit beside its name stands below it.
    fn as_list(&self, width: usize) -> Vec<String> {
        let mut lines = Vec::new();
        let widest = self.names.iter().map(|name| name.width()).max().unwrap_or(0);
        for row in &self.rows {
            if !lines.is_empty() {
                lines.push(String::new());
            }
            for (name, text) in self.names.iter().zip(row) {
                lines.extend(beside(&format!("{name:widest$}  "), text, width));
            }
        }
        if lines.is_empty() {
            lines.push("nothing".to_owned());
        }
        lines
    }
}

impl fmt::Display for Table {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(&self.fitted(terminal_width()))
    }
}

/// A sentence beside a table, broken into lines as the terminal needs it.
pub(crate) fn fitted(text: &str) -> String {
    terminal_width().map_or(text.to_owned(), |width| wrap(text, width).join("\n"))
}

/// A name and what it means, as lines that fit the terminal.
pub(crate) fn described(name: &str, meaning: &str) -> String {
    let lines = beside(name, meaning, terminal_width().unwrap_or(usize::MAX));
    lines.join("\n") + "\n"
}

/// How wide the terminal is that stdout writes to; `None` where that is none.
fn terminal_width() -> Option<usize> {
    let size = rustix::termios::tcgetwinsize(io::stdout()).ok()?;
    Some(match size.ws_col {
        0 => USUAL_WIDTH,
        told => told.into(),
    })
}

/// Gives each column its width, if all of them have room without breaking a word. The widest ones
/// give way first.
fn share(columns: &[(usize, Needs)], width: usize) -> Option<Vec<(usize, usize)>> {
    let frame = 3 * columns.len() + 1;
    let at_most = |level: usize| {
        columns
            .iter()
            .map(move |(column, needs)| (*column, needs.whole.min(level.max(needs.words))))
    };
    let fits =
        |level: &usize| at_most(*level).map(|(_, wide)| wide).sum::<usize>() + frame <= width;
    let level = (0..=width).take_while(fits).last()?;
    Some(at_most(level).collect())
}

#[cfg(test)]
mod tests {
    use unicode_width::UnicodeWidthStr;

    use super::Table;

    fn keys() -> Table {
        let mut table = Table::new(&["key", "value", "version"]);
        table = table.first_to_go(&["version"]).data(&["key", "value"]);
        table.row(["ana", "4", "1"].map(str::to_owned).to_vec());
        table.row(["d", "eight", "12"].map(str::to_owned).to_vec());
        table
    }

    fn servers() -> Table {
        let mut table = Table::new(&["id", "role", "address", "term", "snapshot", "reachable"]);
        table = table.first_to_go(&["snapshot", "term"]);
        let rows = [
            ["s1", "LEADER", "127.0.0.1:10000", "2", "120034", "yes"],
            ["s2", "-", "127.0.0.1:10001", "-", "-", "connection refused"],
        ];
        rows.into_iter().for_each(|row| table.row(row.map(str::to_owned).to_vec()));
        table
    }

    #[test]
    fn a_table_has_a_header_and_a_line_for_each_row() {
        let expected = "\
┌─────┬───────┬─────────┐
│ key ┆ value ┆ version │
╞═════╪═══════╪═════════╡
│ ana ┆ 4     ┆       1 │
│ d   ┆ eight ┆      12 │
└─────┴───────┴─────────┘";
        assert_eq!(keys().fitted(None), expected);
        assert_eq!(keys().fitted(Some(25)), expected);
    }

    #[test]
    fn with_little_room_there_are_fewer_columns_and_it_is_said_which_are_missing() {
        let expected = "\
┌─────┬───────┐
│ key ┆ value │
╞═════╪═══════╡
│ ana ┆ 4     │
│ d   ┆ eight │
└─────┴───────┘
hidden columns: version;
use -o json";
        assert_eq!(keys().fitted(Some(24)), expected);
    }

    #[test]
    fn texts_are_broken_between_words() {
        let expected = "\
┌────┬────────┬─────────────────┬────────────┐
│ id ┆ role   ┆ address         ┆ reachable  │
╞════╪════════╪═════════════════╪════════════╡
│ s1 ┆ LEADER ┆ 127.0.0.1:10000 ┆ yes        │
│ s2 ┆ -      ┆ 127.0.0.1:10001 ┆ connection │
│    ┆        ┆                 ┆ refused    │
└────┴────────┴─────────────────┴────────────┘
hidden columns: term, snapshot; use -o json";
        assert_eq!(servers().fitted(Some(50)), expected);
    }

    #[test]
    fn where_not_even_words_fit_a_table_is_a_list() {
        let expected = "\
id         s1
role       LEADER
address    127.0.0.1:10000
term       2
snapshot   120034
reachable  yes

id         s2
role       -
address    127.0.0.1:10001
term       -
snapshot   -
reachable  connection
           refused";
        assert_eq!(servers().fitted(Some(28)), expected);
        let narrow = servers().fitted(Some(20));
        assert!(narrow.contains("\naddress\n  127.0.0.1:10001\n"), "{narrow}");
        assert!(narrow.ends_with("reachable\n  connection refused"), "{narrow}");
    }

    /// Only a word that is longer than a line is left to the terminal.
    #[test]
    fn no_width_is_exceeded_and_no_word_is_lost() {
        for width in 0..=130 {
            for table in [keys(), servers()] {
                let text = table.fitted(Some(width));
                let widest = text.lines().map(str::width).max().unwrap_or(0);
                assert!(widest <= width.max(18), "{widest} of {width}:\n{text}");
                for word in table.rows.iter().flatten().filter(|text| text.contains(':')) {
                    assert!(text.contains(word.as_str()), "{word} is broken at {width}:\n{text}");
                }
            }
        }
    }

    #[test]
    fn a_long_value_is_broken_where_it_must_be_and_nothing_of_it_is_lost() {
        let value = "0123456789".repeat(6);
        let mut table = Table::new(&["key", "value"]).data(&["key", "value"]);
        table.row(vec!["a".to_owned(), value.clone()]);
        let whole = |text: &str| text.lines().any(|line| line.contains(&value));
        assert!(whole(&table.fitted(None)) && whole(&table.fitted(Some(80))));
        let narrow = table.fitted(Some(40));
        let pieces: String = narrow.chars().filter(char::is_ascii_digit).collect();
        assert_eq!(pieces, value, "{narrow}");
        assert!(narrow.contains("│ a   ┆ 012345678901234567890123456789 │"), "{narrow}");
        assert_eq!(table.fitted(Some(20)), format!("key    a\nvalue\n  {value}"));
    }

    #[test]
    fn an_empty_table_keeps_its_header_where_there_is_room() {
        let empty = Table::new(&["key", "value"]);
        assert!(empty.fitted(Some(15)).contains("│ key ┆ value │"));
        assert_eq!(empty.fitted(Some(5)), "nothing");
    }
}
