import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.op.Cmp;
import io.etcd.jetcd.op.CmpTarget;
import io.etcd.jetcd.op.Op;
import io.etcd.jetcd.options.PutOption;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.support.Observers;
import java.nio.charset.StandardCharsets;
import java.util.Arrays;
import java.util.Scanner;

/** The jetcd client of the suite client-faults, which describes its protocol. */
final class FaultClient {
    public static void main(String[] args) {
        var client = connect(args);
        client.getWatchClient().watch(
            bytes("watched"),
            WatchOption.builder().withRevision(1).build(),
            it -> it.getEvents().forEach(put -> System.out.println(put.getKeyValue().getVersion())),
            (Throwable error) -> System.err.println(error));
        for (var keys = new Scanner(System.in); keys.hasNextLine(); ) {
            try {
                var key = bytes(keys.nextLine());
                var isLease = key.startsWith(bytes("lease/"));
                var worked = isLease ? holdLease(connect(args), key) : work(client, key);
                System.out.println(worked ? "ok" : "failed");
            } catch (Exception error) {
                System.err.println(error);
                System.out.println("failed");
            }
        }
    }

    private static Client connect(String[] args) {
        return Client.builder().user(bytes("root")).password(bytes(args[0]))
            .endpoints(Arrays.copyOfRange(args, 1, args.length)).build();
    }

    private static boolean holdLease(Client client, ByteSequence key) throws Exception {
        long lease = client.getLeaseClient().grant(5).get().getID();
        client.getLeaseClient().keepAlive(lease, Observers.observer(_ -> {}));
        var option = PutOption.builder().withLeaseId(lease).build();
        client.getKVClient().put(key, bytes(""), option).get();
        return true;
    }

    private static boolean work(Client client, ByteSequence key) throws Exception {
        long lease = client.getLeaseClient().grant(60).get().getID();
        var kv = client.getKVClient();
        kv.put(key, bytes("1"), PutOption.builder().withLeaseId(lease).build()).get();
        client.getLeaseClient().keepAliveOnce(lease).get();
        return kv.txn().If(new Cmp(key, Cmp.Op.EQUAL, CmpTarget.value(bytes("1"))))
            .Then(Op.put(key, bytes("2"), PutOption.DEFAULT)).commit().get().isSucceeded();
    }

    private static ByteSequence bytes(String text) {
        return ByteSequence.from(text, StandardCharsets.UTF_8);
    }
}
