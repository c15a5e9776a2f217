//! The program that the README shows.

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), kvstore::Error> {
    let kv = kvstore::Client::connect("127.0.0.1:10000")?;
    kv.set("flags/dark", "on").await?;
    if let Some(flag) = kv.get("flags/dark").await? {
        println!("dark is {}", String::from_utf8_lossy(&flag.value));
        // Writes only if no other client has changed it since.
        kv.set("flags/dark", "off").if_revision(flag.mod_revision).await?;
    }
    Ok(())
}
