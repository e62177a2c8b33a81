//! Opens the listening socket of a server.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use tokio::net::{TcpListener, TcpSocket};

/// The default address of every server.
pub const DEFAULT: &str = "[::]:8080";
const BACKLOG: u32 = 1024;

/// Listens on this address. `[::]` covers IPv6 and IPv4, or only IPv4 where IPv6 is unavailable.
pub async fn bind(address: SocketAddr) -> io::Result<TcpListener> {
    if !address.is_ipv6() || !address.ip().is_unspecified() {
        return TcpListener::bind(address).await;
    }
    match dual_stack(address) {
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await
        }
        result => result,
    }
}

fn dual_stack(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = TcpSocket::new_v6()?;
    // The default depends on the sysctl net.ipv6.bindv6only.
    rustix::net::sockopt::set_ipv6_v6only(&socket, false)?;
    socket.set_reuseaddr(true)?;
    socket.bind(address)?;
    socket.listen(BACKLOG)
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn the_default_address_accepts_every_family_that_the_machine_has() {
        let mut address: SocketAddr = DEFAULT.parse().unwrap();
        address.set_port(0);
        let listener = bind(address).await.unwrap();
        address.set_port(listener.local_addr().unwrap().port());
        TcpStream::connect(("127.0.0.1", address.port())).await.unwrap();
        if TcpListener::bind("[::1]:0").await.is_ok() {
            TcpStream::connect(("::1", address.port())).await.unwrap();
        }
        assert_eq!(bind(address).await.unwrap_err().kind(), io::ErrorKind::AddrInUse);
    }
}
