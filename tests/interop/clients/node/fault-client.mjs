// The Node client of the suite client-faults, which describes its protocol.
import console from "node:console";
import { createRequire } from "node:module";
import process from "node:process";
import { createInterface } from "node:readline";

// Unlike `import`, `require` searches NODE_PATH.
const { Etcd3 } = createRequire(import.meta.url)("etcd3");
const [password, ...hosts] = process.argv.slice(2);
const connect = () => new Etcd3({ hosts, auth: { username: "root", password } });
const client = connect();
const watcher = client.watch().key("watched").startRevision("1").watcher();
watcher.on("put", (kv) => console.log(kv.version));
watcher.on("disconnected", (error) => console.error(error.message));

for await (const key of createInterface({ input: process.stdin })) {
  try {
    if (key.startsWith("lease/")) {
      const lease = connect().lease(5);
      lease.on("lost", (error) => console.error(error.message));
      await lease.put(key).value("");
      console.log("ok");
      continue;
    }
    const lease = client.lease(60, { autoKeepAlive: false });
    await lease.put(key).value("1");
    await lease.keepaliveOnce();
    const txn = await client.if(key, "Value", "==", "1").then(client.put(key).value("2")).commit();
    console.log(txn.succeeded ? "ok" : "failed");
  } catch (error) {
    console.error(error);
    console.log("failed");
  }
}
