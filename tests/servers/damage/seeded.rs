//! Damages one file of a stopped server in a way that a seed chooses, and does what it then prints.

use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};

use serde_json::json;
use verify::cluster::eventually;
use verify::http::base64;
use wal::sim_disk::Random;

use super::{Filled, LIMIT, files_below, key, put_if, value};

/// A stopped cluster whose log ends with all kinds of writes, and a copy of its directories.
fn stopped(servers: u16) -> Filled {
    let mut filled = Filled::new(servers);
    for number in 0..12 {
        let (compared, target) = (key(80 * number), format!("done/{number}"));
        filled.write(&put_if((&compared, &value(80 * number)), &target), &target, Some("done"));
        filled.set(&key(80 * number + 1), &value(1000 + number));
        let deleted = key(80 * number + 2);
        let delete = json!({ "request_delete_range": { "key": base64(&deleted) } });
        filled.write(&json!({ "success": [delete] }), &deleted, None);
    }
    filled.cluster.wait_until_level(LIMIT);
    for id in ids(&filled) {
        filled.cluster.server_mut(&id).stop();
        filled.cluster.sh(&format!("cp -a {id} {id}.intact")).expect_code(0);
    }
    filled
}

fn ids(filled: &Filled) -> Vec<String> {
    filled.cluster.servers().iter().map(|server| server.id().to_owned()).collect()
}

fn reset(filled: &mut Filled) {
    filled.cluster.kill_all();
    for id in ids(filled) {
        filled.cluster.sh(&format!("rm -r {id} && cp -a {id}.intact {id}")).expect_code(0);
    }
}

/// Each kind of file is equally likely. Returns the kind, and a description of the damage.
fn damage(directory: &Path, rng: &mut Random) -> (String, String) {
    let kind_of = |path: &PathBuf| {
        path.extension().or(path.file_name()).unwrap().to_string_lossy().into_owned()
    };
    let files = files_below(directory);
    let mut kinds = Vec::from_iter(files.iter().map(kind_of));
    kinds.sort();
    kinds.dedup();
    // The files that hold data get most of the cases.
    kinds.extend(["data", "data", "data", "wal", "wal", "wal", "own"].map(str::to_owned));
    let kind = kinds.swap_remove(rng.below(kinds.len() as u64) as usize);
    let candidates = Vec::from_iter(files.iter().filter(|path| kind_of(path) == kind));
    let path = candidates[rng.below(candidates.len() as u64) as usize];

    let mut bytes = fs::read(path).unwrap();
    // Most of a segment may be unused.
    let used = bytes.iter().rposition(|byte| *byte != 0).map_or(bytes.len(), |last| last + 1);
    let offset = rng.below(used.max(1) as u64) as usize;
    let how = ["flipped", "truncated", "zeroed", "removed"][rng.below(4) as usize];
    match how {
        "flipped" => bytes.iter_mut().skip(offset).take(1).for_each(|it| *it ^= 1 << rng.below(8)),
        "truncated" => bytes.truncate(offset),
        _ => bytes.iter_mut().skip(offset / 4096 * 4096).take(4096).for_each(|it| *it = 0),
    }
    match how {
        "removed" => fs::remove_file(path).unwrap(),
        _ => fs::write(path, bytes).unwrap(),
    }
    (
        kind,
        format!("{} {how} at {offset} of {used}", path.strip_prefix(directory).unwrap().display()),
    )
}

/// Returns the output of the server if it exits instead of serving.
fn wait_until_serving(filled: &mut Filled, id: &str) -> Result<(), String> {
    let gateway = filled.gateway(id);
    let server = filled.cluster.server_mut(id);
    eventually("the server to serve or to exit", LIMIT, || {
        if server.has_exited() {
            server.wait();
            return Some(Err(server.events().lines().join("\n")));
        }
        // A server that is about to exit may reset the connection.
        let request =
            verify::http::Request { line: "GET /health", host: "localhost", headers: "", body: "" };
        let (status, _) = request.fetch(TcpStream::connect(gateway.address).ok()?).ok()?;
        (status == 200).then_some(Ok(()))
    })
}

#[test]
fn a_damaged_single_server_keeps_all_data_or_reports_exactly_what_it_loses() {
    let mut filled = stopped(1);
    let all_keys = filled.keys_at(filled.revision());
    for seed in sweep::fault_seeds(0..sweep::size(5, 2)) {
        reset(&mut filled);
        let (kind, what) = damage(filled.cluster.server("s1").data(), &mut Random::new(seed));
        println!("seed {seed}: {what}");
        let verified = filled.cluster.sh("kvctl wal verify --data s1");
        filled.cluster.start("s1");
        let (printed, unreadable) = match wait_until_serving(&mut filled, "s1") {
            Err(output) => (output, None),
            Ok(()) => {
                let unreadable = filled.unreadable_keys("s1", &all_keys);
                if unreadable.is_empty() {
                    println!("  result: all data");
                    continue;
                }
                let status = filled.cluster.kvctl(&["status"]);
                filled.cluster.server_mut("s1").stop();
                (status.stderr, Some(unreadable))
            }
        };
        assert_eq!(verified.code, Some(10), "{verified:?}\n{printed}");
        let recovered = filled.recover_as_printed(&printed);
        assert_eq!(recovered.code, Some(0), "{recovered:?}\n{printed}");
        let (revision, lost) = filled.check_recovery(&recovered.json());
        let undone = filled.revision() - revision;
        println!("  result: recovered; {} keys and {undone} revisions lost", lost.len());
        assert!(lost.is_empty() || kind == "data", "{lost:?}");
        assert!(undone == 0 || kind == "data" || kind == "wal");
        if let Some(unreadable) = unreadable {
            assert_eq!((lost, undone), (unreadable, 0));
        }
    }
}

#[test]
fn a_damaged_member_of_three_loses_nothing() {
    let mut filled = stopped(3);
    for seed in sweep::fault_seeds(0..sweep::size(3, 1)) {
        reset(&mut filled);
        let mut rng = Random::new(1000 + seed);
        let id = format!("s{}", 1 + rng.below(3));
        println!("seed {seed}: {id}: {}", damage(filled.cluster.server(&id).data(), &mut rng).1);
        filled.cluster.start_all();
        if let Err(output) = wait_until_serving(&mut filled, &id) {
            let replace = format!("member replace {id}");
            assert!(output.contains(&replace), "{output}");
            filled.cluster.server(&id).wipe();
            filled.cluster.start(&id);
            eventually("the replacement", LIMIT, || {
                (filled.cluster.sh(&format!("kvctl {replace} --yes")).code == Some(0)).then_some(())
            });
            println!("  result: replaced");
        }
        ids(&filled).iter().for_each(|id| filled.wait_for_all_values(id));
    }
}
