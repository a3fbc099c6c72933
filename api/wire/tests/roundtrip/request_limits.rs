//! The limits on a request's items and fields.

use prost::Message;
use skep_api::{Error, Result};
use skep_wire::{RequestSchema, pb};

const ITEMS_MAX: usize = 20_000;
const FIELDS_MAX: usize = 500_000;

fn exceeded(limit: usize, unit: &str) -> Error {
    Error::invalid(format!("the request exceeds the limit of {limit} {unit}"))
        .hint("split it into smaller requests or stacks")
}

fn check(bytes: &[u8]) -> Result<()> {
    RequestSchema::of("/skep.v2.Control/DeployStack").expect("a known method").check(bytes)
}

#[test]
fn items_are_counted_but_file_content_is_not() {
    let services = |count| [0x2a, 0].repeat(count);
    assert_eq!(check(&services(ITEMS_MAX)), Ok(()));
    assert_eq!(check(&services(ITEMS_MAX + 1)), Err(exceeded(ITEMS_MAX, "items")));
    let configs = vec![pb::ConfigSpec { data: services(FIELDS_MAX), ..Default::default() }];
    let request = pb::DeployStackRequest { configs, ..Default::default() };
    assert_eq!(check(&request.encode_to_vec()), Ok(()));
}

#[test]
fn a_map_entry_with_another_wire_type_is_rejected() {
    assert_eq!(check(&[0x2a, 2, 0x12, 0]), Ok(()));
    assert!(check(&[0x2a, 2, 0x10, 0]).is_err());
}

#[test]
fn nested_fields_are_counted() {
    let env = vec![String::new(); FIELDS_MAX];
    let component = Some(pb::ComponentSpec { env, ..Default::default() });
    let task = Some(pb::TaskSpec { component, ..Default::default() });
    let services = vec![pb::ServiceSpec { task, ..Default::default() }];
    let request = pb::DeployStackRequest { services, ..Default::default() };
    assert_eq!(check(&request.encode_to_vec()), Err(exceeded(FIELDS_MAX, "fields")));
}
