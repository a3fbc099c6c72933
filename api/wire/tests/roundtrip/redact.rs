//! `Debug` shows no secret.

use skep_wire::pb;

const SECRET: &[u8] = b"hunter2";

/// `Debug` prints bytes as numbers and strings as text. Neither form may appear.
fn assert_absent(print: &str) {
    let numbers: Vec<String> = SECRET.iter().map(u8::to_string).collect();
    assert!(!print.contains(&numbers.join(", ")), "{print}");
    assert!(!print.contains("hunter2"), "{print}");
}

/// Its size is printed instead.
fn assert_hidden(print: &str) {
    assert_absent(print);
    assert!(print.contains("<7 bytes>"), "{print}");
}

fn component() -> pb::ComponentSpec {
    pb::ComponentSpec { registry_auth: Some(SECRET.into()), ..Default::default() }
}

#[test]
fn no_debug_print_shows_a_secret() {
    let secret = pb::SecretSpec { data: SECRET.into(), ..Default::default() };
    let assignment = pb::Assignment { registry_auth: Some(SECRET.into()), ..Default::default() };
    let content = pb::Content { id: String::new(), data: SECRET.into() };
    let auth = Some(SECRET.to_vec());
    for print in [
        format!("{secret:?}"),
        format!("{:?}", component()),
        format!("{assignment:?}"),
        format!("{content:?}"),
        format!("{:?}", pb::CertificateShard { shard: 0, json: SECRET.into() }),
        format!("{:?}", pb::PullImageRequest { image: String::new(), registry_auth: auth.clone() }),
        format!("{:?}", pb::PushImageRequest { image: String::new(), registry_auth: auth }),
    ] {
        assert_hidden(&print);
    }
}

#[test]
fn no_debug_print_of_what_holds_them_shows_a_secret() {
    let secret = pb::SecretSpec { data: SECRET.into(), ..Default::default() };
    let stored = pb::Secret { spec: Some(secret.clone()), ..Default::default() };
    let object = pb::Object { object: Some(pb::object::Object::Secret(stored)) };
    let change = pb::Change { change: Some(pb::change::Change::Create(object)) };
    assert_hidden(&format!("{:?}", pb::Entry { changes: vec![change], ..Default::default() }));
    let stack = pb::DeployStackRequest { secrets: vec![secret], ..Default::default() };
    assert_hidden(&format!("{stack:?}"));
    let content = pb::Content { id: String::new(), data: SECRET.into() };
    let item = pb::AssignmentItem { item: Some(pb::assignment_item::Item::Secret(content)) };
    let message = pb::AssignmentsMessage { set: vec![item], ..Default::default() };
    assert_hidden(&format!("{message:?}"));
    let root = pb::RootCa { cert: Vec::new(), key: SECRET.into() };
    assert_absent(&format!("{root:?}"));
    let authority = pb::Authority {
        root: Some(root),
        worker_secret: SECRET.into(),
        unlock_key: Some(SECRET.into()),
        ..Default::default()
    };
    let object = pb::Object { object: Some(pb::object::Object::Authority(authority)) };
    assert_absent(&format!("{object:?}"));
    let text = String::from_utf8_lossy(SECRET).into_owned();
    let tokens = pb::JoinTokens { worker: text.clone(), manager: text.clone() };
    assert_absent(&format!("{tokens:?}"));
    assert_absent(&format!("{:?}", pb::UnlockSwarmRequest { key: text }));
    let login = pb::CheckLoginRequest { registry_auth: SECRET.into(), ..Default::default() };
    assert_absent(&format!("{login:?}"));
    let rotated = pb::RotateRequest { data: SECRET.into(), ..Default::default() };
    assert_absent(&format!("{rotated:?}"));
    let file = pb::PutFileRequest { data: SECRET.into(), ..Default::default() };
    assert_absent(&format!("{file:?}"));
    let task = pb::TaskSpec { component: Some(component()), ..Default::default() };
    let spec = pb::ServiceSpec { task: Some(task), ..Default::default() };
    assert_hidden(&format!("{spec:?}"));
}
