//! One leader among workers. The leader hands out numbers and keeps the last one in memory, which
//! is right only if no former leader can still write: so it writes through its fence.
//!
//! Start it twice, and pause the leader with Ctrl-Z: `cargo run --example leader ana`

use std::convert::Infallible;
use std::time::Duration;

use kvstore::Client;

type Error = Box<dyn std::error::Error + Send + Sync>;

/// Waits for its turn and leads, again and again. `issued` gets each number once it is written.
pub(crate) async fn work(kv: &Client, name: &str, mut issued: impl FnMut(u64)) {
    loop {
        let Err(error) = lead(kv, name, &mut issued).await;
        eprintln!("{name} does not lead: {error}");
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}

async fn lead(kv: &Client, name: &str, issued: &mut impl FnMut(u64)) -> Result<Infallible, Error> {
    // Dropping `leader` resigns.
    let leader = kv.campaign("elections/numbers", name).ttl(Duration::from_secs(5)).await?;
    let mut number: u64 = match kv.get("numbers/last").await? {
        Some(last) => last.text()?.parse()?,
        None => 0,
    };
    loop {
        number += 1;
        // This worker may have been paused right here, and another one may lead by now. Then
        // `kv.set` would still write; the client of `leader` is fenced, and fails.
        leader.client().set("numbers/last", number.to_string()).await?;
        issued(number);
        tokio::select! {
            lost = leader.lost() => return Err(lost.into()),
            () = tokio::time::sleep(Duration::from_millis(500)) => {}
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let name = std::env::args().nth(1).unwrap_or_else(|| std::process::id().to_string());
    work(&Client::from_env()?, &name, |number| println!("{name} issues {number}")).await;
    Ok(())
}
