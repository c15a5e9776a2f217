//! A takeover of members whose `member/snap` cannot be renamed.

use rustix::process::Signal;
use serde_json::Value;
use verify::mount::Mount;

use super::{Site, end};

pub(super) fn snap() {
    let site = Site::new(3);
    site.sh("mkdir -p m1/member m2/member m2/disk && ln -s ../disk m2/member/snap").expect_code(0);
    site.sh("mkdir -p m0/member").expect_code(0);
    let _disks = ["m0", "m1"].map(|it| Mount::of_size(&site.path(it).join("member/snap"), "64m"));
    let mut members = site.start_etcd();
    site.put(0, "etcd's");
    for (number, member) in members.iter_mut().enumerate() {
        site.run("kvctl etcd --check", number).expect_code(0);
        end(member, Signal::TERM);
        *member = site.start("kvctl etcd", number);
        member.wait_for_text(if number == 0 { "are relayed" } else { "ready to serve" });
    }
    site.expect(0, &Value::Null, "etcd's");
    site.put(2, "kvctl's");
    for (number, member) in members.iter_mut().enumerate() {
        end(member, Signal::KILL);
        assert_ne!(site.run("etcd", number).code, Some(0));
        site.sh(&format!("test -s m{number}/member/etcd/snap/db")).expect_code(0);
        *member = site.start("kvctl etcd", number);
    }
    members[1].wait_for_text("ready to serve");
    site.expect(1, &Value::Null, "kvctl's");
}
