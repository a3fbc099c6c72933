use std::convert::Infallible;
use std::net::TcpListener;

use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, header};
use futures_util::{StreamExt, stream};
use http_body_util::BodyExt;
use tokio::time::advance;
use tonic::transport::Endpoint;

use super::*;
use crate::Transport;

const ADMIN: Guest = Guest { caller: Caller::Local, role: Role::Admin };
const ANN: Guest = Guest { caller: Caller::User(skep_api::Digest([1; 32])), role: Role::Viewer };
const SECOND: Duration = Duration::from_secs(1);

/// Its services accept connections and never respond.
fn auth() -> Door {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    Door::new(move |_| {
        let address = format!("http://{}", listener.local_addr().unwrap());
        Endpoint::from_shared(address).unwrap().connect_lazy()
    })
}

fn request(query: &str, cookies: &[&[u8]]) -> Credentials {
    let mut headers = HeaderMap::new();
    headers.insert(header::HOST, HeaderValue::from_static("localhost:1"));
    for line in cookies {
        headers.append(header::COOKIE, HeaderValue::from_bytes(line).unwrap());
    }
    Credentials::of(&headers, &format!("/?{query}").parse().unwrap(), Transport::Clear)
}

fn with_cookie(secret: &str) -> Credentials {
    request("key=k", &[format!("skep-1={secret}").as_bytes()])
}

fn redeem(auth: &Door, code: &str) -> Option<String> {
    auth.sign_in(code, &request("key=k", &[])).unwrap()
}

fn sign_in(auth: &Door, guest: Guest) -> String {
    redeem(auth, &auth.code(guest).unwrap()).unwrap()
}

fn guest(auth: &Door, client: &Credentials) -> Option<Guest> {
    auth.find(client).map(|(_, session)| session.user.guest)
}

fn ended(auth: &Door, secret: &str) -> CancellationToken {
    auth.find(&with_cookie(secret)).unwrap().1.value.ended
}

#[tokio::test]
async fn a_code_works_once_and_its_session_lasts_until_sign_out() {
    let auth = auth();
    let code = auth.code(ADMIN).unwrap();
    assert_eq!(redeem(&auth, "another"), None);
    let secret = redeem(&auth, &code).unwrap();
    assert_eq!(redeem(&auth, &code), None);
    assert_eq!(guest(&auth, &with_cookie(&code)), None);
    let other = sign_in(&auth, ADMIN);
    let tokens = [&secret, &other].map(|secret| ended(&auth, secret));
    auth.sign_out(&with_cookie(&secret));
    assert_eq!(guest(&auth, &with_cookie(&secret)), None);
    assert_eq!(tokens.map(|token| token.is_cancelled()), [true, false]);
}

#[tokio::test]
async fn a_session_has_the_identity_of_its_code() {
    let auth = auth();
    let secrets = [ANN, ADMIN, ANN].map(|guest| sign_in(&auth, guest));
    let guests = secrets.map(|secret| guest(&auth, &with_cookie(&secret)).unwrap());
    assert_eq!(guests, [ANN, ADMIN, ANN]);
}

#[tokio::test]
async fn signing_in_as_another_user_ends_the_previous_session() {
    let auth = auth();
    let secret = sign_in(&auth, ANN);
    let token = ended(&auth, &secret);
    let again = |guest| auth.sign_in(&auth.code(guest).unwrap(), &with_cookie(&secret)).unwrap();
    assert_eq!(again(ANN).as_ref(), Some(&secret));
    assert!(!token.is_cancelled());
    let next = again(ADMIN).unwrap();
    assert!(token.is_cancelled());
    let old_tab =
        request(&format!("key=k&session={secret}"), &[format!("skep-1={next}").as_bytes()]);
    assert_eq!(guest(&auth, &old_tab), None);
}

#[tokio::test]
async fn a_sites_cookies_neither_grant_nor_block_a_session() {
    let auth = auth();
    let own = format!("skep-1={}", sign_in(&auth, ADMIN));
    let planted = auth.sign_in(&auth.code(ANN).unwrap(), &request("", &[])).unwrap().unwrap();
    let planted = format!("skep-1={planted}");
    let many = format!("{planted}; ").repeat(5000);
    let others: [&[u8]; 6] =
        [planted.as_bytes(), many.as_bytes(), b"skep-1=", b"a=\xff\xfe", b"=;;\"", b"skep-1"];
    for other in others {
        let before = [other, b"; ", own.as_bytes()].concat();
        let after = [own.as_bytes(), b"; ", other].concat();
        for lines in [vec![&before[..]], vec![&after[..]], vec![other, own.as_bytes()]] {
            assert_eq!(guest(&auth, &request("key=k", &lines)), Some(ADMIN));
        }
        assert_eq!(guest(&auth, &request("key=k", &[other])), None);
        let tab = own.replace("skep-1", "key=k&session");
        assert_eq!(guest(&auth, &request(&tab, &[other])), Some(ADMIN), "an overwritten cookie");
    }
    for query in ["", "key=other"] {
        assert_eq!(guest(&auth, &request(query, &[own.as_bytes()])), None, "a stolen cookie");
    }
}

#[tokio::test(start_paused = true)]
async fn codes_expire_and_are_limited_per_credential() {
    let auth = auth();
    let other = auth.code(ANN).unwrap();
    let first = auth.code(ADMIN).unwrap();
    advance(SECOND).await;
    let later = Vec::from_iter((0..ENTRIES_MAX).map(|_| auth.code(ADMIN).unwrap()));
    assert_eq!(redeem(&auth, &first), None);
    assert!(redeem(&auth, &other).is_some());
    advance(CODE_LIFETIME - SECOND).await;
    assert!(redeem(&auth, &later[0]).is_some());
    advance(SECOND).await;
    assert_eq!(redeem(&auth, &later[1]), None);
}

#[tokio::test(start_paused = true)]
async fn the_oldest_session_of_a_credential_ends_at_the_limit() {
    let auth = auth();
    let first = ended(&auth, &sign_in(&auth, ADMIN));
    advance(SECOND).await;
    for _ in 0..ENTRIES_MAX {
        assert!(!first.is_cancelled());
        sign_in(&auth, ADMIN);
    }
    assert!(first.is_cancelled());
}

#[tokio::test(start_paused = true)]
async fn polling_keeps_no_session_alive() {
    let auth = auth();
    let poll = request(&format!("poll=true&key=k&session={}", sign_in(&auth, ADMIN)), &[]);
    advance(IDLE_MAX - SECOND).await;
    assert_eq!(guest(&auth, &poll), Some(ADMIN));
    advance(SECOND).await;
    assert_eq!(guest(&auth, &poll), None);
}

#[tokio::test(start_paused = true)]
async fn an_idle_session_expires_and_ends_its_streams() {
    let auth = auth();
    let secret = sign_in(&auth, ADMIN);
    advance(IDLE_MAX - SECOND).await;
    let last_request = Instant::now();
    let events = stream::iter([Ok::<_, Infallible>("data: 1\n\n")]).chain(stream::pending());
    let body = handlers::until(ended(&auth, &secret), Body::from_stream(events));
    let received = body.collect().await.unwrap().to_bytes();
    assert_eq!(received, "data: 1\n\nevent: over\ndata: signed out\n\n");
    assert_eq!(last_request.elapsed().as_secs(), IDLE_MAX.as_secs());
    assert_eq!(guest(&auth, &with_cookie(&secret)), None);
    assert!(auth.sessions.lock().is_empty());
}

#[tokio::test]
async fn a_header_carries_the_credentials_beside_an_event_id() {
    let auth = auth();
    let secret = sign_in(&auth, ADMIN);
    for (value, expected, id) in [
        (format!("key=k&session={secret};17"), Some(ADMIN), Some("17")),
        (format!("key=other&session={secret};"), None, None),
        ("key=k;".to_owned(), Some(ADMIN), None),
        ("key=k&session=ended;".to_owned(), None, None),
        ("17".to_owned(), None, Some("17")),
    ] {
        let mut headers = HeaderMap::new();
        headers.insert("last-event-id", value.parse().unwrap());
        headers.insert(header::COOKIE, format!("skep-0={secret}").parse().unwrap());
        let client = Credentials::of(&headers, &"/?poll=true".parse().unwrap(), Transport::Clear);
        assert_eq!((guest(&auth, &client), client.is_poll), (expected, true), "{value}");
        credentials::strip_parameters(&mut headers);
        assert_eq!(headers.get("last-event-id").map(|id| id.to_str().unwrap()), id);
    }
}
