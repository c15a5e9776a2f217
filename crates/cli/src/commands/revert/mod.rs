//! `revert`: returns keys to an earlier state, with conditional writes.

mod plan;
mod spool;

use std::io::{self, Write};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use kvstore::{Client, Error, ErrorKind, Keys, Revision};
use serde_json::{Value, json};

use self::plan::Scope;
use self::spool::{Action, Counts, Spool, Step};
use super::write::keys_in_words;
use crate::args::RevertArgs;
use crate::context::{CommandContext, ask, can_ask};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::key_filter::{KeyFilter, is_terminating_namespace};
use crate::output::{Answer, Format, json_key, visible};

const WRITES_IN_FLIGHT: usize = 64;

/// `kvctl revert`.
pub(super) async fn run(context: &CommandContext, args: RevertArgs) -> Result<(), Failure> {
    let (filter, is_dry_run, ttl) = (args.keys.selected()?, args.dry_run, args.ttl);
    let scope = if args.if_absent { Scope::MissingKeys } else { Scope::AllKeys };
    // Loading an archive takes long, so an unusable cluster is reported first.
    plan::list(context, &filter).keys_only().limit(1).await?;
    let (mut earlier, revision) = plan::earlier_keys(context, filter.clone(), args).await?;
    check_earlier(context, (&filter, revision), &mut earlier)?;
    let mut plan = plan::plan(context, &filter, earlier, scope).await?;
    if ttl.is_none() {
        plan = plan::skip_ended_leases(context, plan).await?;
    }
    // A reader that has left must not make the command look successful.
    let unprinted = |failure: Failure| match is_dry_run {
        true => failure,
        false => Failure::new(Exit::Unexpected, "cannot print the list; nothing was changed"),
    };
    let mut changes = Vec::new();
    for step in plan.steps()? {
        match context.format() {
            Format::Json => changes.push(step?.json()),
            _ => context.answer(&step?).map_err(unprinted)?,
        }
    }
    let counts = plan.counts;
    let planned = Summary { revision, scope, counts, conflicts: 0, is_done: false, changes };
    if is_dry_run || planned.counts.total() == 0 {
        return context.answer(&planned);
    }
    let writes = planned.counts.writes();
    if writes > 0 && !context.assumes_yes() {
        if !can_ask() || context.format() == Format::Json {
            context.answer(&planned)?;
            return Err(Failure::usage("confirmation is required; nothing was changed")
                .hint(format!("to apply these changes, use --rev {revision} --yes")));
        }
        let question = format!("Revert {} to revision {revision}?", keys_in_words(writes));
        ask(&question, "nothing was changed").await?;
    }
    let done = Summary { counts: Counts::default(), is_done: true, ..planned };
    let done = apply(context, &mut plan, ttl, done).await?;
    context.confirm(&done)?;
    check_complete(&done)
}

/// Fails if a key still lacks its earlier state.
fn check_complete(Summary { revision, counts, conflicts, .. }: &Summary) -> Result<(), Failure> {
    let again = format!("run the command again with --rev {revision}");
    let causes = [
        (*conflicts, "that changed after the preview", format!("to see what remains, {again}")),
        (
            counts.of(Action::SkipEndedLease),
            "whose lease has ended",
            format!("to restore such keys with a new lease, {again} --ttl DURATION"),
        ),
        (
            counts.of(Action::SkipLiveLease),
            "that a live lease owns",
            format!("to replace such a key, delete it, and {again}"),
        ),
    ];
    let (parts, hints): (Vec<_>, Vec<_>) = (causes.into_iter().filter(|(count, ..)| *count > 0))
        .map(|(count, cause, hint)| (format!("{} {cause}", keys_in_words(count)), hint))
        .unzip();
    if parts.is_empty() {
        return Ok(());
    }
    let text = format!("did not revert {}", parts.join(", and "));
    Err(hints.into_iter().fold(Failure::new(Exit::ConditionFailed, text), Failure::hint))
}

/// Reports an earlier state that is unlikely to be the wanted one.
fn check_earlier(
    context: &CommandContext,
    (filter, revision): (&KeyFilter, Revision),
    earlier: &mut Spool,
) -> Result<(), Failure> {
    match (&filter.namespace, &filter.keys) {
        _ if earlier.counts.total() > 0 => {}
        (Some(name), _) => {
            let text = format!("the namespace {name} had no keys at revision {revision}");
            return Err(Failure::new(Exit::NotFound, text).hint("check its name and the revision"));
        }
        (None, Keys::Key(_)) => context.note(&format!(
            "this key did not exist at revision {revision}; to match a key prefix, use --prefix"
        )),
        _ => {}
    }
    for step in earlier.steps()? {
        let Step { key, value, .. } = step?;
        if is_terminating_namespace(&key, &value) {
            let text = format!("Kubernetes was deleting {} at revision {revision}", visible(&key));
            if filter.namespace.is_some() {
                return Err(Failure::new(Exit::Refused, text)
                    .detail("it would delete the restored namespace again")
                    .hint("to find the revision before that, use `history` with --from"));
            }
            context.warn(&format!("{text}, and will delete it again"));
        }
    }
    Ok(())
}

async fn apply(
    context: &CommandContext,
    plan: &mut Spool,
    ttl: Option<Duration>,
    mut done: Summary,
) -> Result<Summary, Failure> {
    let revision = done.revision;
    let writes = stream::iter(plan.steps()?).map(async |step| {
        let step = step?;
        let result = write(context.client(), &step, ttl).await;
        Ok::<_, Failure>((step, result))
    });
    let mut results = writes.buffer_unordered(WRITES_IN_FLIGHT);
    let mut first_failure = None;
    while let Some(written) = results.next().await {
        let (Step { mut action, key, .. }, result) = written?;
        let key = visible(&key);
        match result {
            Ok(()) => {}
            Err(error) if error.kind() == ErrorKind::ConditionFailed => {
                context.warn(&format!("{key} has changed after the preview, and was left alone"));
                done.conflicts += 1;
                continue;
            }
            Err(error) if error.kind() == ErrorKind::LeaseLost && context.fences().is_empty() => {
                action = Action::SkipEndedLease;
            }
            // A value that is too large for this protocol must not block the other keys.
            Err(error) if error.http_status() == 413 => {
                context.warn(&format!("{key} was not reverted: {error}"));
                first_failure.get_or_insert(Failure::from(error).detail(format!("key: {key}")));
                continue;
            }
            Err(error) => {
                return Err(Failure::from(error)
                    .detail(format!("at least {} reverted", keys_in_words(done.counts.writes())))
                    .hint(format!(
                        "to revert the rest, run the command again with --rev {revision}"
                    )));
            }
        }
        done.counts.add(action);
    }
    match first_failure {
        Some(failure) => context.confirm(&done).and(Err(failure)),
        None => Ok(done),
    }
}

/// `ttl` replaces a lease that has ended.
async fn write(client: &Client, step: &Step, ttl: Option<Duration>) -> Result<(), Error> {
    let Step { action, key, value, lease, seen } = step;
    let set = || client.set(key, value).if_revision(*seen);
    match (action, lease) {
        (Action::Delete, _) => client.delete(key).if_revision(*seen).await.map(drop),
        (Action::Create | Action::Change, None) => set().await.map(drop),
        (Action::Create | Action::Change, Some(id)) => match (set().lease(*id).await, ttl) {
            (Err(error), Some(ttl)) if error.kind() == ErrorKind::LeaseLost => {
                set().ttl(ttl).await.map(drop)
            }
            (result, _) => result.map(drop),
        },
        _ => Ok(()),
    }
}

impl Answer for Step {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let key = visible(&self.key);
        match self.action {
            Action::Create => writeln!(out, "+ {key}"),
            Action::Change => writeln!(out, "~ {key}"),
            Action::Delete => writeln!(out, "- {key}"),
            Action::SkipEndedLease => writeln!(out, "! {key} (its lease has ended)"),
            Action::SkipLiveLease => writeln!(out, "! {key} (a live lease owns it)"),
            Action::SkipNewLease => writeln!(out, "! {key} (it is new, and has a live lease)"),
            Action::SkipLock => writeln!(out, "! {key} (it belongs to a lock)"),
        }
    }

    fn json(&self) -> Value {
        let (action, reason) = match self.action {
            Action::Create => ("create", None),
            Action::Change => ("change", None),
            Action::Delete => ("delete", None),
            Action::SkipEndedLease => ("skip", Some("ended_lease")),
            Action::SkipLiveLease => ("skip", Some("live_lease")),
            Action::SkipNewLease => ("skip", Some("new_lease")),
            Action::SkipLock => ("skip", Some("lock")),
        };
        let mut fields = serde_json::Map::from_iter([("action".to_owned(), json!(action))]);
        json_key(&mut fields, &self.key);
        fields.extend(reason.map(|it| ("reason".to_owned(), json!(it))));
        fields.into()
    }
}

struct Summary {
    revision: Revision,
    scope: Scope,
    counts: Counts,
    conflicts: u64,
    is_done: bool,
    /// The steps, if they are printed as a part of one JSON document.
    changes: Vec<Value>,
}

impl Answer for Summary {
    fn text(&self, out: &mut dyn Write) -> io::Result<()> {
        let Summary { revision, counts, is_done, .. } = self;
        let [created, changed, deleted, skipped] = counts.summary();
        if counts.total() == 0 && !is_done {
            return match self.scope {
                Scope::AllKeys => writeln!(out, "no key differs from revision {revision}"),
                Scope::MissingKeys => writeln!(out, "no key of revision {revision} is missing"),
            };
        }
        let verb = if *is_done { "reverted" } else { "would revert" };
        writeln!(
            out,
            "{verb} to revision {revision}: {created} created, {changed} changed, {deleted} \
             deleted, {skipped} skipped"
        )
    }

    fn json(&self) -> Value {
        let mut document = self.json_lines().pop().unwrap_or_default();
        if let Some(fields) = document.as_object_mut() {
            fields.insert("changes".to_owned(), self.changes.clone().into());
        }
        document
    }

    fn json_lines(&self) -> Vec<Value> {
        let [created, changed, deleted, skipped] = self.counts.summary();
        vec![json!({
            "revision": self.revision.0,
            "applied": self.is_done,
            "created": created,
            "changed": changed,
            "deleted": deleted,
            "skipped": skipped,
            "conflicts": self.conflicts,
        })]
    }
}
