//! Networks in Docker's JSON: as `docker network` sees them, as tasks carry them, and the
//! addresses on them.

mod verbose;

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use axum::Extension;
use axum::extract::Path;
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use serde::{Deserialize, Serialize};
use skep_api::{CollectMap, DOCKER_FIELDS_LABEL, Id, Ipam};
use skep_wire::pb;

use crate::api::Api;
use crate::body::{Input, is_go_library};
use crate::failure::Failure;
use crate::filters::{Filters, Params, flag, passes, passes_flag, refuse};
use crate::json::{Driver, Json, Map, Meta, is_zero, moment, or_null};
use crate::source::Source;
use crate::warnings;

const OVERLAY: &str = "overlay";
const SWARM: &str = "swarm";
/// Swarm's reserved name for the network of published ports.
const INGRESS: &str = "ingress";

/// `GET /networks`. Names match by substring here, unlike those of the swarm's other objects.
pub(crate) async fn list(
    Extension(api): Extension<Api>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    const KNOWN: [&str; 7] = ["id", "name", "label", "driver", "scope", "type", "dangling"];
    let mut filters = Filters::read(&params, &KNOWN)?;
    let mut take = |key| filters.take(key);
    let request = pb::ListRequest { labels: take("label"), ..Default::default() };
    let (ids, names, drivers) = (take("id"), take("name"), take("driver"));
    let (scopes, types, dangling) = (take("scope"), take("type"), take("dangling"));
    if let Some(bad) = types.iter().find(|kind| !["custom", "builtin"].contains(&kind.as_str())) {
        return Err(Failure::invalid(format!("invalid filter: 'type'='{bad}'")));
    }
    let source = Source::of(&api).await?;
    let networks = if source.is_local() {
        let mut networks = Vec::from_iter(source.networks().await?.into_values());
        networks.retain(|network| skep_api::has_labels(&network.spec.labels, &request.labels));
        networks
    } else {
        fetch(&api, request).await?
    };
    let mut shown = Vec::new();
    for network in networks {
        let (id, kind) = (network.id.to_string(), kind(&network));
        let is_dangling = !dangling.is_empty()
            && kind == "custom"
            && crate::needs::has_none(&api, pb::ResourceKind::Network, &id).await;
        if passes(&ids, |part| id.contains(part))
            && passes(&names, |part| network.spec.name.contains(part))
            && passes(&drivers, |name| name == driver(&network))
            && passes(&scopes, |scope| scope == SWARM)
            && passes(&types, |name| name == kind)
            && passes_flag("dangling", &dangling, is_dangling)?
        {
            shown.push(Network::from(&network));
        }
    }
    Ok(Json(shown))
}

/// `GET /networks/{id}`
pub(crate) async fn inspect(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    let network = Source::of(&api).await?.network(name).await?;
    let services = match flag(&params, "verbose") {
        true => Some(verbose::services(&api, &network).await?),
        false => None,
    };
    let (id, shown) = (network.id.to_string(), Network { services, ..Network::from(&network) });
    Ok(crate::needs::inspected(&api, (pb::ResourceKind::Network, &id), shown).await)
}

/// `POST /networks/create`
pub(crate) async fn create(
    Extension(api): Extension<Api>,
    headers: HeaderMap,
    Input(mut given): Input<Given>,
) -> Result<impl IntoResponse, Failure> {
    let warning = given.check()?;
    let preserved = Preserved {
        disable_ipv4: given.enable_ipv4 == Some(false),
        enable_ipv6: given.enable_ipv6,
        ipam_options: given.ipam.options,
        omits_gateway: is_go_library(&headers)
            && given.ipam.config.iter().any(|it| !it.subnet.is_empty() && it.gateway.is_empty()),
    };
    if !is_zero(&preserved) {
        given
            .labels
            .insert(DOCKER_FIELDS_LABEL.to_owned(), serde_json::json!(preserved).to_string());
    }
    let spec = skep_api::NetworkSpec {
        name: given.name,
        labels: given.labels,
        driver: given.driver,
        options: given.options,
        internal: given.internal,
        attachable: given.attachable,
        ipam: given.ipam.config.into_iter().next().map(Into::into).unwrap_or_default(),
    };
    let created = api.control().create_network(pb::NetworkSpec::from(&spec)).await?.into_inner();
    Ok((StatusCode::CREATED, Json(Created { id: created.id, warning })))
}

/// `DELETE /networks/{id}`
pub(crate) async fn remove(
    Extension(api): Extension<Api>,
    Path(name): Path<String>,
) -> Result<StatusCode, Failure> {
    api.control().remove_network(pb::RemoveNetworkRequest { name, is_prune: false }).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// `POST /networks/prune`: removes the user-created networks that have no dependent.
pub(crate) async fn prune(
    Extension(api): Extension<Api>,
    params: Params,
) -> Result<impl IntoResponse, Failure> {
    let mut filters = Filters::read(&params, &["label", "label!", "until"])?;
    refuse(&mut filters, "until")?;
    // An error would stop `docker system prune` before it removes images.
    if Source::of(&api).await?.is_local() {
        return Ok(Json(Pruned { networks_deleted: None }));
    }
    let request = pb::ListRequest { labels: filters.take("label"), ..Default::default() };
    let (mut deleted, spared) = (Vec::new(), filters.take("label!"));
    for network in fetch(&api, request).await?.into_iter().filter(|it| kind(it) == "custom") {
        if !spared.is_empty() && skep_api::has_labels(&network.spec.labels, &spared) {
            continue;
        }
        let removal = pb::RemoveNetworkRequest { name: network.id.to_string(), is_prune: true };
        match api.control().remove_network(removal).await {
            Ok(_) => deleted.push(network.spec.name),
            // It has a dependent.
            Err(status) => tracing::debug!(%status, "cannot prune a network"),
        }
    }
    Ok(Json(Pruned { networks_deleted: (!deleted.is_empty()).then_some(deleted) }))
}

/// Fields without effect that are read back. They are stored in a hidden label.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
struct Preserved {
    disable_ipv4: bool,
    enable_ipv6: bool,
    ipam_options: Map,
    /// OpenTofu replaces a network that shows a gateway which it did not set.
    #[serde(skip_serializing_if = "is_zero")]
    omits_gateway: bool,
}

impl Preserved {
    /// The fields, and the labels without the hidden one.
    fn split(labels: &Map) -> (Self, Map) {
        let mut labels = labels.clone();
        let stored = labels.remove(DOCKER_FIELDS_LABEL).unwrap_or_default();
        (serde_json::from_str(&stored).unwrap_or_default(), labels)
    }
}

/// A spec as received.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct Given {
    name: String,
    driver: String,
    scope: String,
    #[serde(rename = "IPAM")]
    ipam: GivenIpam,
    internal: bool,
    attachable: bool,
    ingress: bool,
    config_only: bool,
    config_from: Map,
    #[serde(rename = "EnableIPv4")]
    enable_ipv4: Option<bool>,
    #[serde(rename = "EnableIPv6")]
    enable_ipv6: bool,
    options: Map,
    labels: Map,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct GivenIpam {
    driver: String,
    options: Map,
    config: Vec<GivenPool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct GivenPool {
    subnet: String,
    #[serde(rename = "IPRange")]
    ip_range: String,
    gateway: String,
    #[serde(rename = "AuxiliaryAddresses", alias = "AuxAddress")]
    aux_addresses: Option<Map>,
}

impl From<GivenPool> for Ipam {
    fn from(given: GivenPool) -> Self {
        Self { subnet: given.subnet, ip_range: given.ip_range, gateway: given.gateway }
    }
}

impl Given {
    /// Rejects unsupported settings, and returns those without effect.
    fn check(&self) -> Result<String, Failure> {
        let refuse = |field: &str, instead: &str| {
            Err(Failure::invalid(format!("{field} of a network is not supported: {instead}")))
        };
        if !["", SWARM].contains(&self.scope.as_str()) {
            return refuse("Scope", "all networks have swarm scope; omit it");
        }
        if self.ipam.config.len() > 1 {
            return refuse("IPAM with several subnets", "use one that is large enough");
        }
        let aux = self.ipam.config.iter().filter_map(|pool| pool.aux_addresses.as_ref());
        if aux.into_iter().any(|addresses| !addresses.is_empty()) {
            return refuse("IPAM.AuxiliaryAddresses", "use an IPRange that excludes them");
        }
        if !["", "default"].contains(&self.ipam.driver.as_str()) {
            return refuse("IPAM.Driver", "leave it out");
        }
        if self.ingress && self.name != INGRESS {
            return refuse(
                "Ingress",
                "the ingress network is created with the swarm, and is named `ingress`",
            );
        }
        if self.config_only {
            return refuse("ConfigOnly", "specify the network that services should use");
        }
        if self.config_from.values().any(|network| !network.is_empty()) {
            return refuse("ConfigFrom", "specify the settings directly");
        }
        let ignored = [
            self.enable_ipv6
                .then(|| warnings::unused_field("EnableIPv6", "addresses within a swarm are IPv4")),
            (self.enable_ipv4 == Some(false)).then(|| warnings::unknown_field("EnableIPv4=false")),
            (!self.ipam.options.is_empty()).then(|| warnings::unknown_field("IPAM.Options")),
            self.options
                .keys()
                .any(|key| key != "encrypted")
                .then(|| warnings::unknown_field("Options")),
        ];
        Ok(Vec::from_iter(ignored.into_iter().flatten()).join("; "))
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Created {
    id: String,
    warning: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Pruned {
    networks_deleted: Option<Vec<String>>,
}

/// The swarm's networks by their ids.
pub(crate) type Networks = BTreeMap<Id<skep_api::Network>, skep_api::Network>;

/// The swarm's networks, to show addresses with.
pub(crate) async fn all(api: &Api) -> Result<Networks, Failure> {
    let networks = fetch(api, pb::ListRequest::default()).await?;
    Ok(networks.into_iter().map(|network| (network.id, network)).collect_map())
}

/// An address and its prefix length, `10.0.1.2/24`.
pub(crate) fn cidr(networks: &Networks, network: Id<skep_api::Network>, addr: IpAddr) -> String {
    let subnet = networks.get(&network).and_then(|network| network.subnet.split_once('/'));
    match subnet {
        Some((_, size)) => format!("{addr}/{size}"),
        None => addr.to_string(),
    }
}

async fn fetch(api: &Api, request: pb::ListRequest) -> Result<Vec<skep_api::Network>, Failure> {
    let answer = api.control().list_networks(request).await?.into_inner();
    let networks = answer.networks.into_iter().map(skep_api::Network::try_from);
    Ok(networks.collect::<Result<_, _>>()?)
}

fn driver(network: &skep_api::Network) -> &str {
    if network.spec.driver.is_empty() { OVERLAY } else { &network.spec.driver }
}

fn kind(network: &skep_api::Network) -> &'static str {
    if network.spec.name == INGRESS { "builtin" } else { "custom" }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Network {
    name: String,
    id: String,
    created: String,
    scope: &'static str,
    driver: String,
    #[serde(rename = "EnableIPv4")]
    enable_ipv4: bool,
    #[serde(rename = "EnableIPv6")]
    enable_ipv6: bool,
    #[serde(rename = "IPAM")]
    ipam: ShownIpam,
    internal: bool,
    attachable: bool,
    ingress: bool,
    config_from: ConfigFrom,
    config_only: bool,
    /// Docker lists the node's own containers here; tasks are listed as tasks.
    containers: Option<Map>,
    options: Option<Map>,
    labels: Option<Map>,
    #[serde(skip_serializing_if = "Option::is_none")]
    services: Option<verbose::Services>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ShownIpam {
    driver: &'static str,
    options: Option<Map>,
    config: Option<Vec<Subnet>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Subnet {
    subnet: String,
    #[serde(rename = "IPRange", skip_serializing_if = "String::is_empty")]
    ip_range: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    gateway: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ConfigFrom {
    network: &'static str,
}

impl From<&skep_api::Network> for Network {
    fn from(network: &skep_api::Network) -> Self {
        let spec = &network.spec;
        let (preserved, labels) = Preserved::split(&spec.labels);
        Self {
            name: spec.name.clone(),
            id: network.id.to_string(),
            created: moment(network.meta.created_at),
            scope: SWARM,
            driver: driver(network).to_owned(),
            enable_ipv4: !preserved.disable_ipv4,
            enable_ipv6: preserved.enable_ipv6,
            ipam: ShownIpam {
                driver: "default",
                options: or_null(&preserved.ipam_options),
                config: subnet(network).map(|subnet| vec![subnet]),
            },
            internal: spec.internal,
            attachable: spec.attachable,
            ingress: spec.name == INGRESS,
            config_from: ConfigFrom { network: "" },
            config_only: false,
            containers: None,
            options: or_null(&spec.options),
            labels: or_null(&labels),
            services: None,
        }
    }
}

fn subnet(network: &skep_api::Network) -> Option<Subnet> {
    let subnet = skep_api::Subnet::parse(&network.subnet)?;
    let asked = &network.spec.ipam;
    let gateway = match asked.gateway.as_str() {
        "" if Preserved::split(&network.spec.labels).0.omits_gateway => String::new(),
        // The first address is Swarm's gateway, which Skep reserves but does not use.
        "" => Ipv4Addr::from_bits(subnet.first().to_bits() + 1).to_string(),
        gateway => gateway.to_owned(),
    };
    Some(Subnet { subnet: subnet.to_string(), ip_range: asked.ip_range.clone(), gateway })
}

/// A network as a task carries it, with the task's address there.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Attachment {
    network: Attached,
    addresses: Vec<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Attached {
    #[serde(rename = "ID")]
    id: String,
    #[serde(flatten)]
    meta: Meta,
    spec: AttachedSpec,
    driver_state: Driver,
    #[serde(rename = "IPAMOptions", skip_serializing_if = "Option::is_none")]
    ipam_options: Option<IpamOptions>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct AttachedSpec {
    name: String,
    labels: Map,
    driver_configuration: Driver,
    #[serde(skip_serializing_if = "is_zero")]
    internal: bool,
    #[serde(skip_serializing_if = "is_zero")]
    attachable: bool,
    #[serde(skip_serializing_if = "is_zero")]
    ingress: bool,
    scope: &'static str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct IpamOptions {
    driver: Driver,
    configs: Vec<Subnet>,
}

impl Attachment {
    /// The network of a task's address, unless it is gone.
    pub(crate) fn new(networks: &Networks, address: &skep_api::TaskAddress) -> Option<Self> {
        let network = networks.get(&address.network)?;
        let spec = &network.spec;
        let state = Driver { name: driver(network).to_owned(), options: spec.options.clone() };
        let ipam = Driver { name: "default".to_owned(), options: Map::new() };
        let attached = Attached {
            id: network.id.to_string(),
            meta: (&network.meta).into(),
            spec: AttachedSpec {
                name: spec.name.clone(),
                labels: Preserved::split(&spec.labels).1,
                driver_configuration: Driver { name: spec.driver.clone(), options: Map::new() },
                internal: spec.internal,
                attachable: spec.attachable,
                ingress: spec.name == INGRESS,
                scope: SWARM,
            },
            driver_state: state,
            ipam_options: subnet(network)
                .map(|subnet| IpamOptions { driver: ipam, configs: vec![subnet] }),
        };
        let addresses = vec![cidr(networks, address.network, address.addr)];
        Some(Self { network: attached, addresses })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use skep_api::{NetworkSpec, TaskAddress, Time};

    use super::*;

    fn net1() -> skep_api::Network {
        skep_api::Network {
            id: Id::from_u128(5),
            meta: skep_api::Meta {
                version: 3,
                created_at: Time::from_secs(1_700_000_000),
                ..Default::default()
            },
            spec: NetworkSpec { name: "net1".to_owned(), ..Default::default() },
            subnet: "10.0.1.0/24".to_owned(),
        }
    }

    #[test]
    fn a_network_looks_like_dockers() {
        let expected = json!({
            "Name": "net1",
            "Id": "0000000000000000000000005",
            "Created": "2023-11-14T22:13:20Z",
            "Scope": "swarm",
            "Driver": "overlay",
            "EnableIPv4": true,
            "EnableIPv6": false,
            "IPAM": {
                "Driver": "default",
                "Options": null,
                "Config": [{ "Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1" }]
            },
            "Internal": false,
            "Attachable": false,
            "Ingress": false,
            "ConfigFrom": { "Network": "" },
            "ConfigOnly": false,
            "Containers": null,
            "Options": null,
            "Labels": null
        });
        let shown = serde_json::to_string(&Network::from(&net1())).expect("JSON");
        assert_eq!(shown, expected.to_string());
    }

    #[test]
    fn a_network_without_a_subnet_shows_none() {
        let shown = Network::from(&skep_api::Network { subnet: String::new(), ..net1() });
        let shown = serde_json::to_value(&shown).expect("JSON");
        assert_eq!(shown["IPAM"]["Config"], serde_json::Value::Null);
    }

    #[test]
    fn a_task_carries_its_networks_and_its_address_on_them() {
        let networks = Networks::from([(Id::from_u128(5), net1())]);
        let addr: IpAddr = "10.0.1.7".parse().expect("an address");
        let address = TaskAddress { network: Id::from_u128(5), addr };
        let shown = Attachment::new(&networks, &address).expect("the network is there");
        let expected = json!({
            "Network": {
                "ID": "0000000000000000000000005",
                "Version": { "Index": 3 },
                "CreatedAt": "2023-11-14T22:13:20Z",
                "UpdatedAt": "0001-01-01T00:00:00Z",
                "Spec": {
                    "Name": "net1",
                    "Labels": {},
                    "DriverConfiguration": {},
                    "Scope": "swarm"
                },
                "DriverState": { "Name": "overlay" },
                "IPAMOptions": {
                    "Driver": { "Name": "default" },
                    "Configs": [{ "Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1" }]
                }
            },
            "Addresses": ["10.0.1.7/24"]
        });
        assert_eq!(serde_json::to_string(&shown).expect("JSON"), expected.to_string());
        let gone = TaskAddress { network: Id::from_u128(6), addr };
        assert!(Attachment::new(&networks, &gone).is_none());
        assert_eq!(cidr(&networks, Id::from_u128(6), addr), "10.0.1.7");
    }
}
