"""The whole store as a porcupine model (`model`), and the search for a linearization of a history (`decide`).

The check `etcd` judges each response alone and finds no order, so these cannot be aliases of it.
"""
