//! `get` and `show`: one key, or many of them.

use std::io::{self, Write};

use kvhttp::KeySearch;
use kvstore::{Cursor, KeyValue, Revision};
use serde_json::{Value, json};

use crate::args::{GetArgs, ShowArgs};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::key_output::{self, Shown};
use crate::output::{self, Answer, Format};
use crate::requests::Selection;

/// One key.
pub(super) struct FoundKey {
    pub(super) revision: Revision,
    pub(super) entry: KeyValue,
}

impl Answer for FoundKey {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.entry.value)?;
        out.write_all(b"\n")
    }

    fn table(&self, out: &mut dyn Write) -> io::Result<()> {
        let mut table = key_output::table(Shown::Value);
        table.row(key_output::row(&self.entry, Shown::Value));
        writeln!(out, "{table}")
    }

    fn json(&self) -> Value {
        let mut object = key_output::json(&self.entry, Shown::Value);
        object.insert("revision".to_owned(), json!(self.revision.0));
        Value::Object(object)
    }

    fn value(&self, out: &mut dyn Write) -> io::Result<()> {
        out.write_all(&self.entry.value)
    }
}

/// How many keys there are.
pub(super) struct Count {
    pub(super) revision: Revision,
    pub(super) count: u64,
}

impl Answer for Count {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        writeln!(out, "{}", self.count)
    }

    fn json(&self) -> Value {
        json!({ "revision": self.revision.0, "count": self.count })
    }
}

/// `kvctl get`.
pub(crate) async fn get(context: &CommandContext, args: GetArgs) -> Result<(), Failure> {
    let client = context.client();
    let (selection, mut list) = match (args.key, args.prefix, args.range.as_deref()) {
        (Some(key), _, _) => {
            let at = args.at.revision();
            let read = context.get(&key, at, args.stale).await?;
            let entry = read.found.ok_or_else(|| {
                let when = at.map(|at| format!(" at revision {at}")).unwrap_or_default();
                let text = format!("there is no key `{}`{when}", output::visible_short(&key));
                Failure::new(Exit::NotFound, text)
            })?;
            return context.answer(&FoundKey { revision: read.revision, entry });
        }
        (None, Some(prefix), _) => {
            let list = client.list(&prefix);
            (args.at.revision().map_or(Selection::Prefix(prefix), |_| Selection::Other), list)
        }
        (None, None, Some([from, to])) => {
            if from > to {
                context.note(
                    "the range is empty because FROM is greater than TO; put the lower key first",
                );
            }
            (Selection::Other, client.list_range(from..to))
        }
        _ if let Some(cursor) = &args.cursor => {
            // The user could name any keys on the command line too.
            (Selection::Cursor, client.list_from(&cursor.clone().trusted()))
        }
        (None, None, _) => return Err(Failure::usage("get requires a key, --prefix or --range")),
    };
    list = args.at.apply(list);
    if args.reverse {
        list = list.descending();
    }
    if args.stale {
        list = list.stale();
    }
    if let Some(limit) = args.limit {
        list = list.limit(limit);
    }
    if args.count {
        let counted = context.count(&selection, list).await?;
        return context.answer(&Count { revision: counted.revision, count: counted.found });
    }
    let is_keys_only = args.keys_only || args.cursor.as_ref().is_some_and(Cursor::is_keys_only);
    let shown = if is_keys_only { Shown::Key } else { Shown::Value };
    key_output::print(context, &selection, (list, None), shown, context.format()).await
}

/// `kvctl show`: a table unless another format is asked for.
pub(crate) async fn show(context: &CommandContext, args: ShowArgs) -> Result<(), Failure> {
    let format = match context.format() {
        Format::Text => Format::Table,
        other => other,
    };
    let prefix = args.prefix.unwrap_or_default();
    let list = args.at.apply(context.client().list(&prefix));
    let search = KeySearch::new(&prefix, &args.search.unwrap_or_default());
    let selection = Selection::Prefix(prefix);
    key_output::print(context, &selection, (list, search.as_ref()), Shown::Value, format).await
}
