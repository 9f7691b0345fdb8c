import io.etcd.jetcd.ByteSequence;
import io.etcd.jetcd.Client;
import io.etcd.jetcd.KeyValue;
import io.etcd.jetcd.options.WatchOption;
import io.etcd.jetcd.watch.WatchEvent;
import java.util.HashMap;
import java.util.Map;

public class Watch {
    public static void main(String[] arguments) throws InterruptedException {
        Client etcd = Client.builder().endpoints(System.getenv("ETCDCTL_ENDPOINTS").split(",")).build();
        Map<ByteSequence, Long> seen = new HashMap<>();
        WatchOption prefix = WatchOption.builder().isPrefix(true).build();
        etcd.getWatchClient().watch(bytes("/counters/"), prefix, response -> {
            for (WatchEvent event : response.getEvents()) {
                KeyValue counter = event.getKeyValue();
                long lost = counter.getVersion() - 1 - seen.getOrDefault(counter.getKey(), Long.MAX_VALUE);
                if (lost > 0) {
                    System.out.println("LOST " + lost + " changes of " + counter.getKey());
                }
                seen.put(counter.getKey(), counter.getVersion());
            }
        });
        for (long count = 0; ; count++) {
            etcd.getKVClient().put(bytes("/counters/" + System.getenv("GAUNTLET_COPY")), bytes("" + count));
            Thread.sleep(50);
        }
    }

    static ByteSequence bytes(String text) {
        return ByteSequence.from(text.getBytes());
    }
}
