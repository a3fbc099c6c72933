//! Where outside the swarm tasks may connect to.
//!
//! | the service | its tasks reach |
//! |---|---|
//! | is on networks, all of them internal | nothing |
//! | belongs to a tenant | the tenant's ceiling, narrowed by `skep.egress` |
//! | says where to (`skep.egress`) | that |
//! | says nothing | everything, or nothing if that is the swarm's default |
//!
//! What no task ever reaches, whatever stands here, its node refuses by itself.

use std::collections::BTreeMap;

use skep_api::{DefaultEgress, Destination, Id, Network, ServiceOptions};

use crate::store::View;

/// What is allowed, and the reason if that is nothing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Egress {
    pub(crate) to: Vec<Destination>,
    pub(crate) why_not: Option<&'static str>,
}

/// The egress of tasks on these networks, whose service has these labels.
pub(crate) fn egress(
    view: &View,
    service: Id<skep_api::Service>,
    networks: impl Iterator<Item = Id<Network>>,
    labels: &BTreeMap<String, String>,
) -> Egress {
    // One that is gone was internal, for all that is known.
    let internal = networks.map(|id| view.network(id).is_none_or(|network| network.spec.internal));
    let default = view.cluster().map(|cluster| cluster.spec.default_egress).unwrap_or_default();
    let stated = labels.get(ServiceOptions::EGRESS).map(String::as_str);
    let Some(tenant) = view.tenant_of_service(service) else {
        return decide(internal, stated, default);
    };
    let mut egress = decide(internal, stated, DefaultEgress::Allow);
    if egress.why_not.is_none() {
        egress.to = crate::tenancy::grant::egress(tenant, labels);
        egress.why_not = egress.to.is_empty().then_some("its tenant's policy denies it");
    }
    egress
}

/// Takes of each network whether it is internal.
fn decide(
    mut internal: impl Iterator<Item = bool>,
    stated: Option<&str>,
    default: DefaultEgress,
) -> Egress {
    let nowhere = |why| Egress { to: Vec::new(), why_not: Some(why) };
    if internal.next().is_some_and(|first| first && internal.all(|other| other)) {
        return nowhere("all of its networks are internal");
    }
    match stated {
        // Admission refused what does not parse; nothing is allowed by what nobody understands.
        Some(text) => match Destination::parse_list(text).unwrap_or_default() {
            to if to.is_empty() => nowhere("its label skep.egress names no destination"),
            to => Egress { to, why_not: None },
        },
        None if default == DefaultEgress::Deny => nowhere("the swarm's default is to deny it"),
        None => Egress { to: vec![Destination::ANYWHERE], why_not: None },
    }
}

impl Egress {
    /// For people.
    pub(crate) fn words(&self) -> String {
        match self.why_not {
            Some(why) => format!("nowhere: {why}"),
            None if self.to == [Destination::ANYWHERE] => "anywhere".to_owned(),
            None => self.to.iter().map(ToString::to_string).collect::<Vec<_>>().join(", "),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_service_reaches_what_its_networks_its_label_and_the_swarm_let_it() {
        let (open, internal) = (false, true);
        for (networks, stated, default, expected) in [
            (&[][..], None, DefaultEgress::Allow, "anywhere"),
            (&[open], None, DefaultEgress::Allow, "anywhere"),
            (&[internal, open], None, DefaultEgress::Allow, "anywhere"),
            (&[internal], None, DefaultEgress::Allow, "nowhere: all of its networks are internal"),
            (
                &[internal, internal],
                Some("*:*"),
                DefaultEgress::Allow,
                "nowhere: all of its networks are internal",
            ),
            (&[open], None, DefaultEgress::Deny, "nowhere: the swarm's default is to deny it"),
            (&[], Some("*:*"), DefaultEgress::Deny, "anywhere"),
            (&[], Some("a.example:1,*:53"), DefaultEgress::Deny, "a.example:1, *:53"),
            (&[open], Some("a.example:1"), DefaultEgress::Allow, "a.example:1"),
            (
                &[],
                Some(""),
                DefaultEgress::Allow,
                "nowhere: its label skep.egress names no destination",
            ),
            (
                &[],
                Some("what?"),
                DefaultEgress::Allow,
                "nowhere: its label skep.egress names no destination",
            ),
        ] {
            let egress = decide(networks.iter().copied(), stated, default);
            assert_eq!(egress.words(), expected, "{networks:?} {stated:?} {default:?}");
        }
    }
}
