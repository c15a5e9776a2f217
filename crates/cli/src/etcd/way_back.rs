//! The commands that return a cluster to etcd after its takeover. They need no running member.

use std::path::Path;

use migration::takeover::{Options, WayBack};

use crate::quote::quoted;

/// As in "Go back to etcd" of the manual. etcd 3.4 has no `etcdutl`.
const RESTORE: &str = r#"old="$data.old-$(date +%s)" && rm -rf "$data/new" &&
$(command -v etcdutl || echo etcdctl) snapshot restore back.db --data-dir "$data/new" \
    --name "$name" --initial-cluster "$peers" --initial-advertise-peer-urls "$url" &&
chown -R --reference="$data/member" "$data/new" && mv -T "$data/member" "$old" &&
mv "$data/new/member" "$data/" && rmdir "$data/new""#;

/// A restore refuses a `--wal-dir` that exists, and that directory may be a mount point.
const MOVE_LOG: &str = r#" &&
mkdir "$old/wal-dir" && mv "$wal"/* "$old/wal-dir/" &&
mv "$data/member/wal"/* "$wal/" && rmdir "$data/member/wal""#;

/// The numbered steps. The commands are indented.
pub(super) fn steps(options: &Options, way_back: &WayBack) -> String {
    let absolute = |path: &Path| quoted(std::path::absolute(path).unwrap_or(path.to_owned()));
    let data = absolute(&options.data.components().collect::<std::path::PathBuf>());
    let WayBack { voters, me, is_installed } = way_back;
    let peers = voters.iter().flat_map(|(name, urls)| urls.iter().map(move |url| [name, url]));
    let peers = Vec::from_iter(peers.map(|[name, url]| format!("{name}={url}"))).join(",");
    let (name, urls) = me.and_then(|me| voters.get(me)).cloned().unwrap_or_default();
    let (wal, move_log) = match &options.wal_dir {
        Some(directory) => (format!(" wal={}", absolute(directory)), MOVE_LOG),
        None => (String::new(), ""),
    };
    let restore = format!(
        "data={data} name={} url={}{wal}\npeers={}\n{RESTORE}{move_log}",
        quoted(name),
        quoted(urls.join(",")),
        quoted(peers)
    );
    let install = if *is_installed { "" } else { "Start kvctl on this member once. Then " };
    format!(
        "hint: to continue with kvctl, start it on all members; to return to etcd with all \
         writes:\n\
         1. {install}{} kvctl and etcd on all members.\n\
         2. On each member, save its data; one that has not received any has nothing to save:\n    \
         kvctl snapshot save back.db --data {data} --format etcd\n\
         3. Copy the file with the highest term, and then the highest entry, to all voters.\n\
         4. On each voter, run this with its own values in the first line. `peers` lists the \
         voters at the takeover, so correct it if they have changed since:\n    {}\n\
         5. Start etcd on the voters. Add any learner again, with an empty data directory.",
        if *is_installed { "Stop" } else { "stop" },
        restore.replace('\n', "\n    ")
    )
}
