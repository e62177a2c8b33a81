//! Allocates loopback ports for processes that are about to start.

use std::collections::{BTreeSet, VecDeque};
use std::hash::{BuildHasher as _, Hasher as _, RandomState};
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, UdpSocket};

use parking_lot::Mutex;

/// Each reservation keeps a file open, so only the newest ones stay.
const MAX_RESERVED: usize = 128;

/// Returns a free address that this process has not returned before. A port must not be handed out
/// twice, because its first user may not be listening yet.
///
/// The port is below the kernel's ephemeral range if possible, so that it is still free when a
/// killed process restarts.
pub fn free_address() -> io::Result<SocketAddr> {
    static GIVEN: Mutex<BTreeSet<u16>> = Mutex::new(BTreeSet::new());
    let mut given = GIVEN.lock();
    let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port))?.local_addr();
    let random = || 20_000 + (RandomState::new().build_hasher().finish() % 12_000) as u16;
    let mut new = (0..1000).map(|_| random()).filter(|port| !given.contains(port));
    let address = new
        .find_map(|port| reserve(port).and_then(|()| bind(port)).ok())
        .map_or_else(|| bind(0), Ok)?;
    given.insert(address.port());
    Ok(address)
}

/// Keeps other processes from choosing a TCP port, by holding the UDP port with the same number.
fn reserve(port: u16) -> io::Result<()> {
    static RESERVED: Mutex<VecDeque<UdpSocket>> = Mutex::new(VecDeque::new());
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, port))?;

    let mut reserved = RESERVED.lock();
    reserved.push_front(socket);
    reserved.truncate(MAX_RESERVED);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn never_returns_an_address_twice() {
        let all: BTreeSet<_> = (0..2000).map(|_| free_address().unwrap()).collect();
        assert_eq!(all.len(), 2000);

        let address = free_address().unwrap();
        assert!(reserve(address.port()).is_err(), "another process could choose it");
    }
}
