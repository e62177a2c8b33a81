//! Recoveries of databases whose members copy their data from each other. A client writes
//! throughout. After each case, the members must agree, have every acknowledged write and accept
//! a new one.

mod cases;
mod etcd;
mod mariadb;
mod redis;
mod tenant;
