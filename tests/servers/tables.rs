//! What people read on terminals of every width: no line is too long for them, and no word is
//! broken that a line has room for.

use verify::cluster::{Cluster, clean_command, printed_on_terminal};

const KVCTL: &str = env!("CARGO_BIN_EXE_kvctl-under-test");

/// The longest word without which a table says nothing: an address of the harness.
const WORD_WIDTH_MAX: usize = "127.255.255.255:10000".len();

/// The words of a text, without the lines of a table.
fn words(text: &str) -> Vec<&str> {
    text.split(|it: char| it.is_whitespace() || "│┆".contains(it)).collect()
}

#[test]
fn tables_fit_the_terminal_and_break_no_word() {
    let mut cluster = Cluster::started(KVCTL, 3);
    cluster.kvctl(&["set", "app/title", "a value of several words that takes a line"]);
    cluster.kvctl(&["set", "ana", "4"]).expect_code(0);
    let follower = cluster.follower();
    cluster.server_mut(&follower).kill();
    let leader = cluster.leader();
    let printed = |arguments: &[&str], width: u16| {
        let mut command = clean_command(KVCTL);
        command.env("KVCTL_CONFIG", cluster.config()).current_dir(cluster.directory());
        printed_on_terminal(command, arguments, width)
    };
    let address = cluster.server(&leader).address().to_string();
    let tables: [(&[&str], &[&str]); 6] = [
        (&["status"], &["LEADER", "follower", "lag", "writes", "connection", "refused"]),
        (&["status", "-o", "table"], &[&address, "LEADER", "follower", "connection", "refused"]),
        (&["member", "list"], &[&address, "LEADER", "voter"]),
        (&["show"], &["app/title", "several", "ana"]),
        (&["get", "--prefix", "a", "-o", "table"], &["app/title", "several", "ana"]),
        (&["log", &leader, "-o", "table"], &["app/title", "several", "ana"]),
    ];
    for (arguments, expected) in tables {
        let whole = cluster.kvctl(arguments).expect_code(0).stdout;
        for width in [20, 40, 80, 100, 200, 0] {
            let text = printed(arguments, width);
            let widest = text.lines().map(|line| line.chars().count()).max().unwrap();
            let room = if width == 0 { 80 } else { usize::from(width) };
            assert!(widest <= room.max(WORD_WIDTH_MAX + 2), "{widest} of {width}:\n{text}");
            for word in expected {
                assert!(words(&text).contains(word), "{word} is missing at {width}:\n{text}");
                assert!(words(&whole).contains(word), "{word} is missing:\n{whole}");
            }
        }
        assert!(!whole.contains("hidden columns"), "a pipe has room for everything:\n{whole}");
    }
    assert!(printed(&["status"], 80).contains('┆'), "a usual terminal has room for a table");
}
