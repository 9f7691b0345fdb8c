"""Watches in a loop with etcd3gw. The loop never comes round, because a broken watch raises nothing."""

import os
import time

import etcd3gw

host, port = os.environ["GAUNTLET_ETCD_HOST"], int(os.environ["GAUNTLET_ETCD_PORT"])
client = etcd3gw.client(host=host, port=port, api_path="/v3/")
while True:
    try:
        events, _cancel = client.watch_prefix("/counters/")
        print("watching")
        for event in events:
            print(event["kv"]["key"])
    except Exception as error:  # Any error leads to a new watch, so a hang is the library's.
        print("the watch failed:", error)
    time.sleep(1)  # Back off before the next watch.
