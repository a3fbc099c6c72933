//! Assigns colours to services.
//!
//! A colour is the same in every browser and stable as services come and go. It derives from the
//! service's ID, unless an older service has that colour or a similar one.

use std::collections::BTreeMap;

use skep_api::{Id, Service};

/// The number of hues on the colour wheel.
const HUES: u128 = 24;
/// The step after a collision: large, and eventually visiting every hue.
const ON: u128 = 7;
/// Minimum hue distances, tried from the widest.
const APART: [u16; 3] = [60, 30, 15];

/// The colour of each service, in degrees. Two of the first eight are never neighbours; beyond two
/// dozen hues repeat.
pub(crate) fn hues<'a>(services: impl Iterator<Item = &'a Service>) -> BTreeMap<Id<Service>, u16> {
    let mut services: Vec<_> = services.map(|s| (s.meta.created_at, s.id)).collect();
    services.sort_unstable();
    let mut taken: Vec<u16> = Vec::new();
    let mut hues = BTreeMap::new();
    for (_, id) in services {
        let wanted = |turn| ((id.as_u128() % HUES + turn * ON) % HUES * (360 / HUES)) as u16;
        let is_free = |hue: &u16, apart| taken.iter().all(|other| distance(*hue, *other) >= apart);
        let free = |apart| (0..HUES).map(wanted).find(|hue| is_free(hue, apart));
        let hue = APART.into_iter().find_map(free).unwrap_or_else(|| wanted(0));
        taken.push(hue);
        hues.insert(id, hue);
    }
    hues
}

/// Around the circle, the shorter way.
fn distance(a: u16, b: u16) -> u16 {
    let way = a.abs_diff(b);
    way.min(360 - way)
}

#[cfg(test)]
mod tests {
    use skep_api::{ServiceSpec, Time};

    use super::*;

    /// Services of these ids, the oldest first, and their colours.
    fn colours(ids: &[u128]) -> Vec<u16> {
        let services = ids.iter().zip(1..).map(|(id, at)| {
            let mut service = Service::new(Id::from_u128(*id), ServiceSpec::default());
            service.meta.created_at = Time::from_secs(at);
            service
        });
        let services: Vec<_> = services.collect();
        let hues = hues(services.iter());
        ids.iter().map(|id| hues[&Id::from_u128(*id)]).collect()
    }

    #[test]
    fn two_services_have_colours_that_can_be_distinguished() {
        assert_eq!(colours(&[0, 24, 1, 12]), [0, 105, 225, 285]);
        let apart = |count: u128| {
            let all = colours(&(0..count).map(|n| n * 24 + n % 3).collect::<Vec<_>>());
            let pairs = all
                .iter()
                .enumerate()
                .flat_map(|(at, a)| all[..at].iter().map(|b| distance(*a, *b)).collect::<Vec<_>>());
            pairs.min()
        };
        assert_eq!((apart(3), apart(24), apart(25)), (Some(120), Some(15), Some(0)));
    }

    #[test]
    fn a_colour_stays_when_others_come_and_go() {
        let before = colours(&[7, 15, 8]);
        assert_eq!(before[..2], colours(&[7, 15]), "a younger one goes");
        assert_eq!(before[1], colours(&[15, 8])[0], "an older one of another colour goes");
    }
}
