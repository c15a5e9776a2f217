//! `backup run`: connects to the cluster, and runs the backup until a signal arrives.

use std::sync::Arc;
use std::time::Duration;

use archive::run::{Metrics, Options, Source};
use archive::{Archive, Keys, Reporter};
use kvstore::client::Redirect;
use tokio::net::TcpListener;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::args::{BackupRunArgs, Global};
use crate::context::CommandContext;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::signals::Signals;
use crate::snapshot::Console;

/// After a signal, the changes that were read may take this long to be written.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn run(global: &Global, args: BackupRunArgs) -> Result<(), Failure> {
    let BackupRunArgs { keep, interval, base_every, no_encryption, new_base, .. } = args;
    let options = Options { keep, interval, base_every, no_encryption, new_base };
    let (keys, reporter) = (Keys::for_writing(&args.recipient)?, Arc::new(Console::from(global)));
    let (destination, storage) = args.archive.source();
    let archive = Archive::open(destination, &storage.into(), keys, reporter.clone())?;
    let mut signals = Signals::listen()?;
    let metrics = Arc::new(Metrics::new(Arc::clone(&archive)));
    if let Some(address) = &args.metrics {
        let listener = TcpListener::bind(address).await.map_err(|error| {
            Failure::new(Exit::Unexpected, format!("cannot listen on {address}: {error}"))
                .hint("choose another address for --metrics")
        })?;
        tokio::spawn(Arc::clone(&metrics).serve(listener));
    }
    let source = connect(&CommandContext::new(global)?, reporter).await?;
    let stopping = source.clone();
    let mut work = spawn_blocking(move || archive::run::run(archive, source, metrics, options));
    let ended = tokio::select! {
        ended = &mut work => Ok(ended),
        _ = signals.next() => {
            stopping.stop();
            timeout(STOP_TIMEOUT, work).await
        }
    };
    let failed = |text: String| Failure::new(Exit::Unexpected, text);
    let unfinished = |_| failed("stopped before the latest changes were in the archive".to_owned());
    Ok(ended.map_err(unfinished)?.map_err(|error| failed(error.to_string()))??)
}

async fn connect(context: &CommandContext, reporter: Arc<dyn Reporter>) -> Result<Source, Failure> {
    let servers = context.servers().chunks(1).map(|server| {
        context.another_client(server, Redirect::Never).map(|client| client.cluster())
    });
    let servers = servers.collect::<Result<_, _>>()?;
    match Source::connect(context.client().cluster(), servers, reporter).await {
        Ok(source) => Ok(source),
        Err(error) => Err(super::etcd::explain(error, context).await),
    }
}
