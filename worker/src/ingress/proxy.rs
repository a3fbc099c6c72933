//! The PROXY protocol v2 header, which identifies the client to servers that opt in.

use std::net::{IpAddr, SocketAddr};

/// The signature, which no other protocol starts with.
const SIGNATURE: [u8; 12] = *b"\r\n\r\n\0\r\nQUIT\n";
/// Version 2, command PROXY.
const VERSION_AND_COMMAND: u8 = 0x21;
const TCP_OVER_IPV4: u8 = 0x11;
const TCP_OVER_IPV6: u8 = 0x21;

/// The header for a connection from `client` to `at`.
pub(super) fn header(client: SocketAddr, at: SocketAddr) -> Vec<u8> {
    let (family, addresses) = match (client.ip().to_canonical(), at.ip().to_canonical()) {
        (IpAddr::V4(client), IpAddr::V4(at)) => {
            (TCP_OVER_IPV4, [client.octets(), at.octets()].concat())
        }
        (client, at) => (TCP_OVER_IPV6, [wide(client), wide(at)].concat()),
    };
    let ports = [client.port().to_be_bytes(), at.port().to_be_bytes()].concat();
    // 12 or 36 bytes.
    let length = (addresses.len() + ports.len()) as u16;
    [&SIGNATURE[..], &[VERSION_AND_COMMAND, family], &length.to_be_bytes(), &addresses, &ports]
        .concat()
}

fn wide(ip: IpAddr) -> [u8; 16] {
    match ip {
        IpAddr::V4(ip) => ip.to_ipv6_mapped().octets(),
        IpAddr::V6(ip) => ip.octets(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_header_names_both_ends() {
        let four =
            b"\r\n\r\n\0\r\nQUIT\n\x21\x11\x00\x0c\xc0\x00\x02\x07\x0a\x00\x00\x01\xdd\xd5\x00\x50";
        for client in ["192.0.2.7:56789", "[::ffff:192.0.2.7]:56789"] {
            let at = "[::ffff:10.0.0.1]:80".parse().expect("an address");
            assert_eq!(header(client.parse().expect("an address"), at), four, "{client}");
        }
        let at = "10.0.0.1:80".parse().expect("an address");
        let six = header("[2001:db8::1]:1".parse().expect("an address"), at);
        assert_eq!((six.len(), &six[12..16]), (52, &[0x21, 0x21, 0, 36][..]));
        assert_eq!(&six[16..20], [0x20, 0x01, 0x0d, 0xb8]);
        assert_eq!(&six[42..], [0xff, 0xff, 10, 0, 0, 1, 0, 1, 0, 80]);
    }
}
