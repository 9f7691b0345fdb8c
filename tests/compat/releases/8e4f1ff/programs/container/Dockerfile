FROM scratch
COPY etcd /usr/local/bin/etcd
CMD ["etcd"]
