//go:build !etcd35

package main

import "go.etcd.io/etcd/server/v3/storage/wal"

var segmentBytes = &wal.SegmentSizeBytes
