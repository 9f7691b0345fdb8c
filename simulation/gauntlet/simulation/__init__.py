"""A whole etcd cluster in simulated time; see docs/search/simulation.md.

from gauntlet.simulation.testing import simulated_cluster

For the harness, the simulator is one more target.

- world.py has the event queue, in nanoseconds, and a random stream for each purpose.
- loop.py has an event loop for each process, which a kill stops and a pause suspends.
- net.py and files.py have connections and files, which pass the same tests as real ones.
- running_loop.py moves the harness's own event loop into simulated time.

Real etcd runs as a child process, in lockstep with the simulator (etcd/protocol.py). It gets the time and its
input, runs until all goroutines block, and returns its sends, file changes and next timer. The harness's
targets/instrumented_etcd builds that binary, with an overlay that it generates from the installed Go's
standard library.

grpcio has its own threads and clocks, so simulated clients use Gauntlet's HTTP/2 client,
`gauntlet.api.wire.http2_client`. The harness's transport/channel.py offers both clients.
"""

from gauntlet.harness.client import EtcdClient
from gauntlet.simulation.options import Options
from gauntlet.simulation.testing import SimulatedCluster, simulated_cluster

__all__ = ["EtcdClient", "Options", "SimulatedCluster", "simulated_cluster"]
