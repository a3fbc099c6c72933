//! Requests every route of the Docker API and the web UI as one tenant, with each reference to
//! another tenant's objects.

use std::fs;

use anyhow::{Context, Result, ensure};
use skep_tests::http::{self, Answer};
use skep_tests::{Visitor, files_below, repository};

use super::{Class, Neighbour};

/// Requests that succeed without showing another tenant.
const FILTERED: &str = "
    GET /_ping | GET /version | GET /info | GET /plugins | GET /nodes | GET /services | GET /tasks
    GET /secrets | GET /configs | GET /networks | GET /volumes | GET /images/json
    GET /containers/json | GET /events?since=1&until=NOW
    POST /networks/prune | POST /containers/prune | POST /build/prune
    GET /api/session | GET /api/configs | GET /api/secrets | GET /api/images
    GET /api/routes | GET /api/tenants | GET /api/tenants/usage | GET /api/live
    GET /api/me?app=a | GET /api/stacks | GET /api/stores | GET /api/live?poll=true
    GET /api/visitors | GET /api/visitors/download | GET /api/visitors/upstreams?stack=neighbour
    GET /api/revisions?stack=neighbour | GET /api/problems
    GET /api/needs?kind=store&name=neighbour/default | GET /api/needs?kind=stack&name=neighbour
    GET /api/volumes/copies
    GET /api/needs?kind=tenant&name=neighbour | GET /api/needs?kind=token&name=neighbour";

/// Requests that are refused. `@` stands for each reference in turn.
const REFUSED: &str = r#"
    GET /system/df | GET /plugins/@ | GET /swarm | GET /swarm/unlockkey | POST /swarm/leave
    POST /swarm/init {"ListenAddr":"OUTSIDE"} | POST /swarm/update?version=1 {}
    POST /swarm/join {"ListenAddr":"OUTSIDE","RemoteAddrs":["OUTSIDE"],"JoinToken":"x"}
    POST /swarm/unlock {"UnlockKey":"x"}
    POST /auth {"username":"a","password":"b","serveraddress":"OUTSIDE"}
    GET /nodes/@ | DELETE /nodes/@ | POST /nodes/@/update?version=1 {"Role":"worker","Availability":"drain"}
    GET /services/@ | DELETE /services/@ | GET /services/@/logs?stdout=1
    POST /services/create {"Name":"@","TaskTemplate":{"ContainerSpec":{"Image":"ann/app:1"}}}
    POST /services/@/update?version=1 {"Name":"@","TaskTemplate":{"ContainerSpec":{"Image":"ann/app:1"}}}
    GET /tasks/@ | GET /tasks/@/logs?stdout=1
    GET /secrets/@ | DELETE /secrets/@ | POST /secrets/@/update?version=1 {"Name":"@"}
    GET /configs/@ | DELETE /configs/@ | POST /configs/@/update?version=1 {"Name":"@"}
    POST /secrets/create {"Name":"@","Data":"eA=="} | POST /configs/create {"Name":"@","Data":"eA=="}
    GET /networks/@ | DELETE /networks/@ | POST /networks/create {"Name":"@","Driver":"overlay"}
    GET /volumes/@ | DELETE /volumes/@ | POST /volumes/create {"Name":"@"} | POST /volumes/prune
    POST /images/create?fromImage=@ | POST /images/load | POST /images/prune | GET /images/get?names=@
    GET /images/@/json | GET /images/@/get | GET /images/@/history | DELETE /images/@
    POST /images/@/tag?repo=ann/copy | POST /images/@/push | GET /distribution/@/json
    DELETE /containers/@ | GET /containers/@/json | GET /containers/@/logs?stdout=1
    GET /containers/@/stats?stream=0 | POST /containers/@/kill | POST /containers/@/stop
    POST /containers/@/restart | POST /containers/@/wait | POST /containers/@/start
    POST /containers/create?name=@ {"Image":"ann/app:1"}
    POST /containers/@/attach?stream=1&stdout=1 | POST /containers/@/exec {"Cmd":["true"]}
    POST /containers/@/resize?h=1&w=1
    POST /exec/@/start {} | POST /exec/@/resize?h=1&w=1 | GET /exec/@/json
    GET /containers/@/archive?path=/ | PUT /containers/@/archive?path=/tmp
    GET /api/logs?service=@ | GET /api/logs?task=@ | POST /api/upload?tag=@ x
    POST /api/rotate/secrets/@ x | POST /api/rotate/configs/@ x
    POST /api/act {"act":"scale","service":"@","replicas":0}
    POST /api/act {"act":"image","service":"@","image":"ann/app:1"}
    POST /api/act {"act":"rollback","service":"@"}
    GET /api/rollout?service=@ | POST /api/rollout {"act":"abort","service":"@"}
    GET /api/service?service=@ | POST /api/act {"act":"rollback","service":"@","to":0}
    GET /api/upgrade | GET /api/targets | POST /api/targets {"act":"pin","node":"@"}
    POST /api/visitors/reset {"name":"@"} | POST /api/visitors/reset?ask=always {"name":"@"}
    GET /api/sources?service=@ | POST /api/sources {"service":"@","files":{"a":"b"}}
    POST /api/sources/download {"service":"@","files":{}} | GET /api/sources/file?service=@&path=a
    GET /api/sources/written?service=@ | GET /api/exec/version?task=@
    GET /api/sources?service=@&image=a | POST /api/sources {"service":"@","files":{},"uploads":{"a":"eA=="}}
    GET /api/sources/versions?service=@ | POST /api/sources/versions {"service":"@","image":"a"}
    POST /api/sources/versions?ask=always {"service":"@","image":"a"}
    GET /api/sources/share?service=@ | POST /api/sources/share {"service":"@","shared":true}
    GET /api/backups | GET /api/audit | GET /api/tokens | POST /api/tokens {"name":"new","role":"viewer"}
    POST /api/act {"act":"remove","kind":"token","name":"neighbour"}
    POST /api/act {"act":"remove","kind":"network","name":"@"} | POST /api/act {"act":"remove","kind":"node","name":"@"}
    GET /api/invitations/usage?invitation=new | POST /api/invitations/update {"name":"new","uses":2}
    GET /api/invitations | POST /api/invitations {"name":"new","uses":1,"expires":"1h"}
    POST /api/act {"act":"remove","kind":"invitation","name":"any"}
    POST /api/invite/status {"token":"skep_unknown"} | POST /api/invite/download {"token":"unknown"}
    GET /api/settings?service=@ | POST /api/secrets?name=@ x | GET /api/tenants/templates
    POST /api/tenants {"name":"neighbour"} | POST /api/tenants {"name":"new"}
    POST /api/act {"act":"expire","tenants":[{"name":"neighbour","expires":"1h"}]}
    POST /api/act {"act":"expire","tenants":[{"name":"ann","expires":"never"}]}
    GET /api/password?service=@ | POST /api/password {"act":"remove","service":"@"}
    POST /api/password {"act":"set","service":"@","user":"a","password":"b"}
    POST /api/act {"act":"restart","service":"@"} | POST /api/act {"act":"rollback-stack","stack":"@","revision":"1"}
    POST /api/act {"act":"suspend","tenant":"neighbour","suspended":true}
    POST /api/act?ask=always {"act":"remove","kind":"service","name":"@"}
    POST /api/act?ask=always {"act":"remove","kind":"volume","name":"@"}
    POST /api/act?ask=always {"act":"remove","kind":"image","name":"@"}
    POST /api/act?ask=always {"act":"remove","kind":"store","name":"neighbour/default"}
    POST /api/exec {"task":"@","args":["true"]} | POST /api/exec/temporary {"service":"@"}
    POST /api/exec/read {"id":"1"} | POST /api/exec/write {"id":"1"} | POST /api/exec/stop {"id":"1"}
    POST /api/act {"act":"edit","service":"@","before":UNSET,"after":UNSET}
    POST /api/act {"act":"remove","kind":"service","name":"@"} | POST /api/act {"act":"remove","kind":"stack","name":"@"}
    POST /api/act {"act":"remove","kind":"secret","name":"@"} | POST /api/act {"act":"remove","kind":"config","name":"@"}
    POST /api/act {"act":"remove","kind":"image","name":"@"} | POST /api/act {"act":"remove","kind":"volume","name":"@"}
    POST /api/act {"act":"remove","kind":"tenant","name":"neighbour"}
    POST /api/act {"act":"remove","kind":"store","name":"neighbour/default"}
    POST /api/stores/query {"store":"neighbour/default","kind":"sql","text":"SELECT 1"}
    POST /api/stores/query {"store":"neighbour/default","kind":"keys","text":""}
    POST /api/stores/query {"store":"neighbour/default","kind":"get","text":"a"}
    POST /api/invite/preview {"token":"unknown"} | POST /api/invite/accept {"token":"unknown"}
    POST /api/deploy {"stack":"@","compose":"services: {y: {image: 'ann/app:1'}}","then":"deploy"}"#;

pub(super) fn walk(class: &Class, neighbour: &Neighbour) -> Result<()> {
    expect_a_request_for_each_route()?;
    let visitor = Visitor::enter(&class.ann("ui")?.ok()?)?;
    let outside = class.outside.local_addr()?.to_string();
    let now = (std::time::UNIX_EPOCH.elapsed()?.as_secs() + 1).to_string();
    let send = |request: &str, reference: &str| -> Result<(u16, String)> {
        let request =
            request.replace('@', reference).replace("OUTSIDE", &outside).replace("NOW", &now);
        let request = request.replace("UNSET", r#"{"env":[],"ports":[],"routes":[],"secrets":[]}"#);
        let (method, rest) = request.split_once(' ').context("a method")?;
        let (path, body) = rest.split_once(' ').unwrap_or((rest, ""));
        let parts = |response: Answer| (response.status, response.body);
        let (status, text) = match path {
            "/api/live" => {
                let (status, stream) = visitor.follow(path)?;
                (status, stream.events_until("ann_web")?)
            }
            "/api/visitors/download" => (200, visitor.unpacked("GET", path, "")?.concat()),
            _ if path.starts_with("/api/") => parts(visitor.ask(method, path, body)?),
            _ => parts(docker(class, method, path, body)?),
        };
        neighbour.expect_hidden(&request, reference, &text)?;
        Ok((status, format!("{request}: {status} {text}")))
    };
    let mut failures = Vec::new();
    for request in requests(FILTERED) {
        let (status, text) = send(request, "")?;
        failures.extend((status != 200).then_some(text));
    }
    for request in requests(REFUSED) {
        let references = neighbour.references.iter().map(String::as_str);
        // An error may repeat the name that its request has.
        let named = if request.contains("neighbour/default") { "neighbour/default" } else { "" };
        for reference in if request.contains('@') { references.collect() } else { vec![named] } {
            let (status, text) = send(request, reference)?;
            let is_malformed = reference != named && reference.contains('/') && status >= 400;
            let is_refused = [403, 404].contains(&status)
                || ["Permission denied", "policy does not allow"]
                    .iter()
                    .any(|why| text.contains(why));
            failures.extend((!is_refused && !is_malformed).then_some(text));
        }
    }
    // Without a session, only an invitation's routes and the session's own respond.
    visitor.ask("DELETE", "/api/session", "")?;
    let is_open = |request: &str| request.contains("/api/invite/") || request.ends_with("/session");
    for request in requests(FILTERED).chain(requests(REFUSED)) {
        let mut words = request.split(' ');
        let (method, path) = words.next().zip(words.next()).context("a method and a path")?;
        if path.starts_with("/api/") && !is_open(request) {
            let status = visitor.ask(method, path, "")?.status;
            failures.extend((status != 401).then(|| format!("anonymous {request}: {status}")));
        }
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

pub(super) fn docker(class: &Class, method: &str, path: &str, body: &str) -> Result<Answer> {
    let bearer = format!("Bearer {}", class.token);
    let headers = [("authorization", &*bearer), ("content-type", "application/json")];
    http::send(class.api_port, method, path, &headers, body.as_bytes())
}

fn requests(table: &str) -> impl Iterator<Item = &str> {
    table.split(['\n', '|']).map(str::trim).filter(|request| !request.is_empty())
}

/// Routers cannot be listed, so this reads the paths from their source.
fn expect_a_request_for_each_route() -> Result<()> {
    let directories =
        ["node/gateway/src", "node/page/src"].map(|path| files_below(&repository().join(path)));
    let mut count = 0;
    for file in directories.into_iter().collect::<Result<Vec<_>>>()?.concat() {
        let source = fs::read_to_string(file)?.replace("&format!(\"{path}", "\"/secrets");
        for call in source.split(".route(").skip(1) {
            let literal = call.trim_start().strip_prefix('"').and_then(|rest| rest.split_once('"'));
            let Some((route, _)) = literal else { continue };
            let all = requests(FILTERED).chain(requests(REFUSED));
            let mut paths = all.filter_map(|request| request.split([' ', '?']).nth(1));
            ensure!(paths.any(|path| matches(route, path)), "{route} has no rule for tenants");
            count += 1;
        }
    }
    ensure!(count > 50, "only {count} routes were found");
    Ok(())
}

fn matches(route: &str, path: &str) -> bool {
    let mut segments = path.split('/');
    route
        .split('/')
        .all(|part| segments.next().is_some_and(|is| is == part || part.starts_with('{')))
        && (segments.next().is_none() || route.contains('*'))
}
