//! Integration tests of clusters whose nodes run in one process, on Raft and on etcd.

mod any_store;
mod etcd;
mod lab;
mod managers;
mod partition;
