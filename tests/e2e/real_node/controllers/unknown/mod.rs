//! Recoveries of stateful software of which the product knows nothing. A client writes throughout,
//! and each case is judged by its acknowledged writes and a new one.

mod cases;
mod patroni;
mod prometheus;
mod tenant;
