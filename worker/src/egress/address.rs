//! Address normalization, and the addresses that are always blocked.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

/// The effective destination of `addr`: IPv6 can embed IPv4 addresses in several ways. `None` for
/// encodings that are obsolete or depend on another machine: 6to4, Teredo, ISATAP, IPv4-compatible
/// and -translated addresses, and local NAT64 prefixes.
pub(super) fn effective_addr(addr: IpAddr) -> Option<IpAddr> {
    let IpAddr::V6(v6) = addr else { return Some(addr) };
    let low = || {
        let [.., a, b, c, d] = v6.octets();
        Some(IpAddr::V4(Ipv4Addr::new(a, b, c, d)))
    };
    match v6.segments() {
        // Mapped (::ffff:0:0/96), and the well-known NAT64 prefix (64:ff9b::/96).
        [0, 0, 0, 0, 0, 0xffff, _, _] | [0x64, 0xff9b, 0, 0, 0, 0, _, _] => low(),
        [0, 0, 0, 0, 0 | 0xffff, 0, _, _]
        | [0x64, 0xff9b, 1, ..]
        | [0x2001, 0, ..]
        | [0x2002, ..]
        | [_, _, _, _, 0 | 0x200, 0x5efe, _, _] => None,
        _ => Some(addr),
    }
}

/// Whether an address is not external: "this" network, loopback, link-local, multicast, broadcast,
/// reserved ranges and cloud metadata services.
pub(super) fn is_reserved(addr: IpAddr) -> bool {
    match addr {
        IpAddr::V4(addr) => {
            let [first, ..] = addr.octets();
            first == 0
                || first >= 224
                || addr.is_loopback()
                || addr.is_link_local()
                || METADATA.contains(&addr)
                // IETF protocol assignments, including one cloud's metadata.
                || matches!(addr.octets(), [192, 0, 0, _])
        }
        IpAddr::V6(addr) => {
            let [first, ..] = addr.segments();
            addr.is_unspecified()
                || addr.is_loopback()
                || first & 0xffc0 == 0xfe80
                || first & 0xff00 == 0xff00
                || METADATA_V6.contains(&addr)
        }
    }
}

/// Metadata that is not at a link-local address: Alibaba's and Azure's.
const METADATA: [Ipv4Addr; 2] =
    [Ipv4Addr::new(100, 100, 100, 200), Ipv4Addr::new(168, 63, 129, 16)];

/// The same in IPv6: Amazon's, Google's, Oracle's, Scaleway's and Linode's.
const METADATA_V6: [Ipv6Addr; 5] = [
    Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd20, 0xce, 0, 0, 0, 0, 0, 0x254),
    Ipv6Addr::new(0xfd00, 0xc1, 0, 0, 0, 0, 0xa9fe, 0xa9fe),
    Ipv6Addr::new(0xfd00, 0x42, 0, 0, 0, 0, 0, 0x42),
    Ipv6Addr::new(0xfd00, 0xa9fe, 0xa9fe, 0, 0, 0, 0, 1),
];

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(text: &str) -> IpAddr {
        text.parse().expect(text)
    }

    #[test]
    fn every_way_to_write_an_address_means_that_address() {
        for (written, means) in [
            ("192.0.2.7", Some("192.0.2.7")),
            ("2001:db8::7", Some("2001:db8::7")),
            ("::ffff:127.0.0.1", Some("127.0.0.1")),
            ("::ffff:7f00:1", Some("127.0.0.1")),
            ("64:ff9b::7f00:1", Some("127.0.0.1")),
            ("64:ff9b::169.254.169.254", Some("169.254.169.254")),
            ("::", None),
            ("::1", None),
            ("::127.0.0.1", None),
            ("::ffff:0:127.0.0.1", None),
            ("64:ff9b:1::7f00:1", None),
            ("2002:7f00:1::", None),
            ("2001:0:7f00:1::", None),
            ("fe80::5efe:127.0.0.1", None),
            ("2001:db8::200:5efe:7f00:1", None),
        ] {
            assert_eq!(effective_addr(addr(written)), means.map(addr), "{written}");
        }
    }

    #[test]
    fn reserved_addresses_are_recognised() {
        for reserved in [
            "0.0.0.0",
            "0.1.2.3",
            "127.0.0.1",
            "127.255.255.254",
            "169.254.169.254",
            "169.254.170.2",
            "100.100.100.200",
            "168.63.129.16",
            "192.0.0.192",
            "224.0.0.1",
            "240.0.0.1",
            "255.255.255.255",
            "::",
            "::1",
            "fe80::1",
            "febf::1",
            "ff02::1",
            "fd00:ec2::254",
            "fd20:ce::254",
        ] {
            assert!(is_reserved(addr(reserved)), "{reserved}");
        }
        for open in ["1.1.1.1", "10.1.2.3", "100.64.0.1", "192.168.1.1", "2001:db8::1", "fd00::1"] {
            assert!(!is_reserved(addr(open)), "{open}");
        }
    }
}
