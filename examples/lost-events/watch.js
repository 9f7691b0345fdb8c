// node watch.js MILLISECONDS_BETWEEN_WRITES
const { setTimeout: sleep } = require('node:timers/promises');
const { Etcd3 } = require('etcd3');

async function main() {
  const etcd = new Etcd3({ hosts: process.env.ETCDCTL_ENDPOINTS.split(',') });
  const seen = new Map();
  const watcher = await etcd.watch().prefix('/counters/').create();
  watcher.on('error', console.error);
  watcher.on('put', ({ key, version }) => {
    const expected = (seen.get(`${key}`) ?? version - 1) + 1;
    if (version > expected) console.log(`LOST ${version - expected} changes of ${key}`);
    seen.set(`${key}`, Number(version));
  });
  for (let count = 0; ; count++) {
    etcd.put(`/counters/${process.env.GAUNTLET_COPY}`).value(count).exec().catch(() => {});
    await sleep(Number(process.argv[2]));
  }
}

main();
