//! The IPv4 subnets of networks.

use std::fmt;
use std::net::{IpAddr, Ipv4Addr};

/// A block of addresses, `10.0.1.0/24`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subnet {
    base: u32,
    bits: u8,
}

impl Subnet {
    /// The subnet of this prefix length that contains `addr`.
    pub const fn new(addr: Ipv4Addr, bits: u8) -> Option<Self> {
        if bits == 0 || bits > 32 {
            return None;
        }
        Some(Self { base: addr.to_bits() & mask(bits), bits })
    }

    /// Reads `10.0.1.0/24`; host bits are cut.
    pub fn parse(text: &str) -> Option<Self> {
        let (base, bits) = text.split_once('/')?;
        Self::new(base.parse().ok()?, bits.parse().ok()?)
    }

    /// Its first address.
    pub const fn first(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.base)
    }

    /// Its last address.
    pub const fn last(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.base | !mask(self.bits))
    }

    /// Its prefix length.
    pub const fn bits(self) -> u8 {
        self.bits
    }

    /// The allocatable addresses: all except the network address, the first (Swarm's gateway) and
    /// the last.
    pub fn hosts(self) -> Option<(Ipv4Addr, Ipv4Addr)> {
        let first = self.base.checked_add(2)?;
        let last = self.last().to_bits().checked_sub(1)?;
        (first <= last).then(|| (Ipv4Addr::from_bits(first), Ipv4Addr::from_bits(last)))
    }

    /// Whether some address is in both.
    pub fn overlaps(self, other: Self) -> bool {
        self.first() <= other.last() && other.first() <= self.last()
    }

    /// Whether all of another one's addresses are in it.
    pub fn includes(self, other: Self) -> bool {
        self.first() <= other.first() && other.last() <= self.last()
    }

    /// Whether an address is in it.
    pub fn contains(self, addr: IpAddr) -> bool {
        match addr {
            IpAddr::V4(addr) => self.first() <= addr && addr <= self.last(),
            IpAddr::V6(_) => false,
        }
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.first(), self.bits)
    }
}

const fn mask(bits: u8) -> u32 {
    // `bits` is 1 to 32.
    u32::MAX << (32 - bits as u32)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn subnet(text: &str) -> Subnet {
        Subnet::parse(text).expect(text)
    }

    #[test]
    fn subnets_are_read_and_written() {
        assert_eq!(subnet("10.0.1.7/24").to_string(), "10.0.1.0/24");
        let hosts = (Ipv4Addr::new(10, 0, 1, 2), Ipv4Addr::new(10, 0, 1, 254));
        assert_eq!(subnet("10.0.1.0/24").hosts(), Some(hosts));
        for bad in ["", "10.0.0.0", "10.0.0.0/33", "10.0.0.0/0", "x/8", "::/8"] {
            assert_eq!(Subnet::parse(bad), None, "{bad}");
        }
        assert_eq!(subnet("10.0.0.0/31").hosts(), None);
        assert_eq!(subnet("255.255.255.255/32").last(), Ipv4Addr::BROADCAST);
    }

    #[test]
    fn subnets_know_what_is_in_them() {
        for (one, other, overlaps, includes) in [
            ("10.0.0.0/8", "10.1.2.0/24", true, true),
            ("10.1.2.0/24", "10.0.0.0/8", true, false),
            ("10.1.2.0/24", "10.1.3.0/24", false, false),
            ("10.1.2.0/24", "10.1.2.0/24", true, true),
        ] {
            let (one, other) = (subnet(one), subnet(other));
            assert_eq!(one.overlaps(other), overlaps, "{one} {other}");
            assert_eq!(one.includes(other), includes, "{one} {other}");
        }
        let contains = |addr: &str| subnet("10.1.2.0/24").contains(addr.parse().expect(addr));
        assert!(contains("10.1.2.0") && contains("10.1.2.255"));
        assert!(!contains("10.1.3.0") && !contains("::ffff:10.1.2.1"));
    }
}
