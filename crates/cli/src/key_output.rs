//! Many keys, printed. Where a line can be printed without knowing those that follow, it is printed
//! as it arrives: what a store holds may be larger than this machine's memory.

use std::io::{self, BufWriter, Write};
use std::time::Instant;

use kvhttp::KeySearch;
use kvstore::store::{Content, EntryRef, KeyState};
use kvstore::{Cursor, KeyValue, List, ListStream, Page};
use serde_json::{Map, Value, json};

use crate::context::CommandContext;
use crate::failure::Failure;
use crate::output::{self, Answer, Format, Table};
use crate::requests::Selection;

/// What is shown of each key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shown {
    /// The key and its value.
    Value,
    /// The key.
    Key,
}

/// Reads keys and prints them, or only those that match a search.
pub(crate) async fn print(
    context: &CommandContext,
    selection: &Selection,
    (list, search): (List, Option<&KeySearch>),
    shown: Shown,
    format: Format,
) -> Result<(), Failure> {
    let list = if shown == Shown::Key { list.keys_only() } else { list };
    let cursor = match format {
        Format::Text | Format::Jsonl | Format::Value => {
            print_as_they_arrive(context, selection, (list, search), shown, format).await?
        }
        Format::Table | Format::Json => {
            let page = match search {
                None => context.page(selection, list).await?,
                Some(search) => collect_matches(context, selection, list, search).await?,
            };
            let mut out = BufWriter::new(output::stdout());
            output::print(&KeyPage { page: &page, shown }, format, &mut out)?;
            // The document has the cursor in a field.
            page.cursor.filter(|_| format == Format::Table)
        }
    };
    if let Some(cursor) = cursor.map(|cursor| cursor.to_string()) {
        let next = context.invocation().command("get", &["--cursor", &cursor], &[]);
        let text = format!("more keys exist than --limit allows; next page: {next}");
        context.notice(&text, &json!({ "cursor": cursor }));
    }
    Ok(())
}

/// Returns the next key that the search selects. The binary protocol has no search, so that of the
/// REST API runs here, which also works with servers of earlier releases.
async fn next_match(
    stream: &mut ListStream,
    search: Option<&KeySearch>,
) -> Result<Option<KeyValue>, Failure> {
    while let Some(entry) = stream.next().await? {
        if search.is_none_or(|search| search.matches(&entry.key)) {
            return Ok(Some(entry));
        }
    }
    Ok(None)
}

/// Reads a list, and keeps only the matching keys in memory.
async fn collect_matches(
    context: &CommandContext,
    selection: &Selection,
    list: List,
    search: &KeySearch,
) -> Result<Page, Failure> {
    let start = Instant::now();
    let (mut stream, mut entries) = (context.stream(selection, list).await?, Vec::new());
    while let Some(mut entry) = next_match(&mut stream, Some(search)).await? {
        // A slice would keep the whole frame in which it has arrived.
        (entry.key, entry.value) = (entry.key.to_vec().into(), entry.value.to_vec().into());
        entries.push(entry);
    }
    let mut page = stream.collect().await?;
    page.entries = entries;
    context.trace(page.revision, start);
    Ok(page)
}

/// One line for each key. If the answer breaks off, the lines that were printed are right, and the
/// failure says that they are not all. Returns where the keys beyond the limit begin.
async fn print_as_they_arrive(
    context: &CommandContext,
    selection: &Selection,
    (list, search): (List, Option<&KeySearch>),
    shown: Shown,
    format: Format,
) -> Result<Option<Cursor>, Failure> {
    let start = Instant::now();
    let mut stream = context.stream(selection, list).await?;
    let mut out = BufWriter::new(output::stdout());
    while let Some(entry) = next_match(&mut stream, search).await? {
        print_line(&mut out, format, &entry, shown)?;
    }
    out.flush()?;
    context.trace(stream.revision(), start);
    Ok(stream.has_more().then(|| stream.cursor()))
}

/// One key as one line.
pub(crate) fn print_line(
    out: &mut impl Write,
    format: Format,
    entry: &KeyValue,
    shown: Shown,
) -> io::Result<()> {
    let value = value_of(entry, shown);
    match format {
        Format::Jsonl => {
            serde_json::to_writer(&mut *out, &json(entry, shown))?;
            out.write_all(b"\n")
        }
        Format::Value => {
            out.write_all(value.unwrap_or(&entry.key))?;
            out.write_all(b"\n")
        }
        Format::Text | Format::Table | Format::Json => {
            let key = output::visible(&entry.key);
            match value {
                Some(value) => writeln!(out, "{key}\t{}", output::visible(value)),
                None => writeln!(out, "{key}"),
            }
        }
    }
}

/// Keys that have all arrived.
pub(crate) struct KeyPage<'a> {
    pub(crate) page: &'a Page,
    pub(crate) shown: Shown,
}

impl KeyPage<'_> {
    fn lines(&self, mut out: &mut dyn Write, format: Format) -> io::Result<()> {
        self.page.entries.iter().try_for_each(|it| print_line(&mut out, format, it, self.shown))
    }
}

impl Answer for KeyPage<'_> {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        self.lines(out, Format::Text)
    }

    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut table = table(self.shown);
        self.page.entries.iter().for_each(|entry| table.row(row(entry, self.shown)));
        writeln!(out, "{table}")
    }

    fn json(&self) -> Value {
        let Page { revision, has_more, cursor, .. } = self.page;
        let mut object = Map::new();
        object.insert("revision".to_owned(), json!(revision.0));
        object.insert("more".to_owned(), json!(has_more));
        object.extend(cursor.iter().map(|it| ("cursor".to_owned(), json!(it.to_string()))));
        object.insert("entries".to_owned(), self.json_lines().into());
        Value::Object(object)
    }

    fn json_lines(&self) -> Vec<Value> {
        self.page.entries.iter().map(|entry| json(entry, self.shown).into()).collect()
    }

    fn value(&self, out: &mut dyn Write) -> io::Result<()> {
        self.lines(out, Format::Value)
    }
}

fn value_of(entry: &KeyValue, shown: Shown) -> Option<&[u8]> {
    (shown == Shown::Value).then_some(&*entry.value)
}

/// An empty table for such keys.
pub(crate) fn table(shown: Shown) -> Table {
    let table = match shown {
        Shown::Value => Table::new(&["key", "value", "version", "created", "changed"]),
        Shown::Key => Table::new(&["key", "version", "created", "changed"]),
    };
    table.data(&["key", "value"]).first_to_go(&["created", "changed", "version"])
}

/// A key as a row of that table.
pub(crate) fn row(entry: &KeyValue, shown: Shown) -> Vec<String> {
    let mut row = vec![output::visible_short(&entry.key)];
    row.extend(value_of(entry, shown).map(output::visible_short));
    row.extend([
        entry.version.to_string(),
        entry.create_revision.to_string(),
        entry.mod_revision.to_string(),
    ]);
    row
}

/// A key as a JSON object.
pub(crate) fn json(entry: &KeyValue, shown: Shown) -> Map<String, Value> {
    let content = if shown == Shown::Key { Content::KeysOnly } else { Content::KeysAndValues };
    kvhttp::json::entry(borrowed(entry), content)
}

/// A key in the form that the store and the REST API use.
pub(crate) fn borrowed(entry: &KeyValue) -> EntryRef<'_> {
    let &KeyValue { create_revision, mod_revision, version, lease, .. } = entry;
    let state = KeyState { create_revision, mod_revision, version };
    EntryRef { key: &entry.key, value: &entry.value, state, lease }
}
