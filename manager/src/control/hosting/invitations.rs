//! The `Invitations` service, and what administrators do with it.

use std::collections::BTreeSet;

use skep_api::{
    Danger, Digest, Error, ErrorDetail, ErrorKind, IdGen, Note, RateLimit, Result, Tenant, excerpt,
    format_duration,
};
use skep_manager_core::hosting::{
    Invitation, InvitationUpdate, LinkChange, Loan, Starter, TenantTemplate,
    VISITOR_NAME_BYTES_MAX, admit_share_image,
};
use skep_manager_core::{View, editing, find_tenant, pinned_digest};
use skep_wire::pb;
use tonic::Request;

use super::starter::{self, Prepared};
use super::{proof, rates};
use crate::control::image::Found;
use crate::control::{Control, Inner, names};
use crate::response::{RpcResult, answer};
use crate::warnings;

/// The credential of a tenant that is only tried. No token has this digest.
pub(super) const TRIAL_PROOF: Digest = Digest([0; 32]);
/// Enough for a chain of certificates. Each counted use rewrites it.
const CA_BYTES_MAX: usize = 16 << 10;
/// The longest DNS name, with a scheme and a port.
const API_HOST_BYTES_MAX: usize = 265;

impl Inner {
    pub(super) async fn create_invitation(
        &self,
        request: pb::CreateInvitationRequest,
    ) -> Result<pb::CreateInvitationResponse> {
        crate::timekeeper::catch_up(&self.group).await;
        let now = self.group.reader().clock.now();
        let name = if request.name.is_empty() { names::random() } else { request.name.clone() };
        let (invitation, upstreams) = (parse(&request)?, &request.upstreams);
        let starter = request.starter.as_ref().map(starter::encode).transpose()?;
        let admit = |view: &View| {
            let change = invitation.admit(view, &name, &request.expires, now)?;
            if !invitation.template.is_empty() {
                TenantTemplate::find(view, &invitation.template)?;
            }
            if upstreams.is_empty() {
                // Up to 0.6.0, a restore that withdrew an invitation left its loan.
                return Ok((Loan::removal(view, &name).chain([change]).collect(), Vec::new()));
            }
            let (loan, report) = Loan::admit(view, (&name, invitation.uses), upstreams, &[])?;
            Ok::<_, Error>(([vec![change], loan].concat(), report.warnings))
        };
        let (_, mut warnings) = admit(&self.view())?;
        let (tenant, prepared) = self.try_invitation(&invitation, starter.as_ref()).await?;
        warnings.extend(invitation.warnings(&self.view(), &tenant));
        let (mut images, mut of_starter) = (BTreeSet::new(), BTreeSet::new());
        if let Some(prepared) = prepared {
            let mut saves = Vec::new();
            for spec in prepared.stack.services.iter().filter(|spec| !spec.mode.is_job()) {
                if let Some(image) = pinned_digest(&spec.task.component.image)
                    && self.store.sources(image).await.is_ok()
                {
                    saves.push(self.charge_alone(&spec.name, image));
                }
            }
            editing::check_room_for_saves(&tenant, &saves)?;
            let Found { warnings: notes, dangers, .. } = prepared.found;
            let accepted = Danger::require_accepted(dangers, &self.accepted)?;
            of_starter
                .extend(notes.iter().chain(&accepted).map(|it| it.replace(&tenant.name, "NAME")));
            images = prepared.images;
        }
        // No visitor may load the shell, so its first command must find one.
        match Box::pin(self.install_shell()).await {
            Ok(()) => {}
            Err(error) if request.offers_shell || error.kind != ErrorKind::FailedPrecondition => {
                return Err(error);
            }
            Err(Error { message, hint, .. }) => {
                warnings.push(warnings::visitors_without_shell(message, hint.unwrap_or_default()))
            }
        }
        let written = self.write(|view, _| {
            let shared = images.iter().map(|name| view.shareable_image(name));
            let shared = shared.collect::<Result<Vec<_>>>()?;
            let (mut changes, _) = admit(view)?;
            changes.extend(starter.as_ref().map(|starter| view.put_record(&name, "", starter)));
            changes.extend(admit_share_image(view, &shared, true)?);
            Ok((changes, ()))
        });
        written.await?;
        let view = self.view();
        let stored = view.get::<Invitation>(&name).unwrap_or(&invitation);
        Ok(pb::CreateInvitationResponse {
            invitation: Some(self.describe_invitation(&view, &name, stored).await),
            warnings: Note::texts(warnings).into_iter().chain(of_starter).collect(),
            web_ui_url: view.web_ui_url().unwrap_or_default(),
        })
    }

    async fn change_invitation(
        &self,
        request: pb::UpdateInvitationRequest,
        link: LinkChange,
    ) -> Result<pb::UpdateInvitationResponse> {
        crate::timekeeper::catch_up(&self.group).await;
        let (view, now, name) = (self.view(), self.group.reader().clock.now(), request.name);
        let mut update = InvitationUpdate::default();
        (update.link, update.uses) = (link, request.uses);
        (update.expires, update.extend) = (request.expires, request.extend);
        (update.upstreams, update.remove_upstreams) = (request.upstreams, request.remove_upstreams);
        let next = update.applied_to(&view, &name, now)?;
        let mut response = pb::UpdateInvitationResponse::default();
        // Only more uses are tried, so that a broken starter cannot keep a leaked link alive.
        if next.uses > Invitation::named(&view, &name)?.uses {
            self.try_invitation(&next, view.get(&name)).await?;
        }
        let extensions = update.extensions(&view, &name, now)?;
        let admit = |view: &View, ids: &mut IdGen| update.admit(view, &name, &extensions, now, ids);
        let report = match request.dry_run {
            true => admit(&view, &mut self.ids.lock())?.1,
            false => self.write(admit).await?,
        };
        (response.effects, response.warnings) = (report.effects, Note::texts(report.warnings));
        let view = self.view();
        let stored = view.get::<Invitation>(&name).unwrap_or(&next);
        let described = self.describe_invitation(&view, &name, stored).await;
        response.warnings.extend(Some(described.problem.clone()).filter(|it| !it.is_empty()));
        response.invitation = Some(described);
        response.web_ui_url = view.web_ui_url().unwrap_or_default();
        Ok(response)
    }

    /// Admits a visitor with the longest name, and writes nothing.
    async fn try_invitation(
        &self,
        invitation: &Invitation,
        starter: Option<&Starter>,
    ) -> Result<(Tenant, Option<Prepared>)> {
        let view = self.group.reader().view();
        let name = format!("{:x<VISITOR_NAME_BYTES_MAX$}", super::accept::free_name(&view));
        let reword = |error: Error| {
            let plain = |text: &str| text.replace(&name, "NAME");
            let set = |verb: &str, key: &str| Some(format!("{verb} it with `--set {key}=VALUE`"));
            let hint = match error.detail.as_deref() {
                Some(ErrorDetail::RaiseQuota(key)) => set("raise", key),
                Some(ErrorDetail::ChangePolicy(key)) => set("allow", key),
                _ => error.hint.as_deref().map(plain),
            };
            let message = format!("a visitor would be refused: {}", plain(&error.message));
            Error { hint, ..Error::new(error.kind, message) }
        };
        let tenant = self.trial_tenant(&view, invitation, &name).map_err(reword)?;
        let Some(starter) = starter else { return Ok((tenant, None)) };
        let prepared = Box::pin(self.prepare_starter(starter, &tenant)).await.map_err(reword)?;
        if invitation.uses > 1 {
            prepared.check_repeatable().map_err(reword)?;
        }
        let visitor = (name.as_str(), TRIAL_PROOF);
        self.admit_visitor(&view, invitation, visitor, Some(&prepared), &mut self.ids.lock())
            .map_err(reword)?;
        Ok((tenant, Some(prepared)))
    }

    /// The tenant that a visitor would get as `name`.
    pub(super) fn trial_tenant(&self, view: &View, of: &Invitation, name: &str) -> Result<Tenant> {
        let now = self.group.reader().clock.now();
        let (_, after) = of.admit_tenant(view, name, TRIAL_PROOF, now, &mut self.ids.lock())?;
        find_tenant(&after, name).cloned()
    }

    async fn describe_invitation(
        &self,
        view: &View,
        name: &str,
        of: &Invitation,
    ) -> pb::Invitation {
        let tried = self.try_invitation(of, view.get(name)).await;
        let images = tried.and_then(|(_, prepared)| match prepared {
            Some(prepared) => prepared.check_shared(view).map(|()| prepared.images),
            None => Ok(BTreeSet::new()),
        });
        let closed = of.closed(view, name, self.group.reader().expiry_time());
        let problem = images.as_ref().err().filter(|_| closed.is_none());
        let created = view.record_meta::<Invitation>(name).map(|meta| meta.created_at);
        let rate = |limit: Option<RateLimit>| match limit {
            Some(RateLimit { requests, period }) => {
                format!("{requests}/{}", format_duration(period))
            }
            None => "unlimited".to_owned(),
        };
        pb::Invitation {
            name: name.to_owned(),
            uses: of.uses,
            used: of.used,
            created_at_ns: created.map_or(0, |at| view.date_of_past(at).as_nanos()),
            expires_at_ns: of.expires_at_ns,
            state: closed.or(problem.map(|_| "broken")).unwrap_or("open").to_owned(),
            problem: problem.map(|error| error.message.clone()).unwrap_or_default(),
            template: of.template.clone(),
            settings: of.tenant_settings(view),
            starter_images: images.iter().flatten().cloned().collect(),
            rate: rate(of.rate),
            address_rate: rate(of.address_rate),
            losses: Invitation::losses(view, name),
        }
    }
}

fn parse(request: &pb::CreateInvitationRequest) -> Result<Invitation> {
    let rate = |name: &str, text: &str| match RateLimit::parse(text) {
        None if !["", "unlimited"].contains(&text) => {
            Err(Error::invalid(format!("{name}: `{}` is not a rate", excerpt(text)))
                .hint("for example `300/m`, `5/10s` or `unlimited`; the period is at most 24h"))
        }
        limit => Ok(limit),
    };
    let mut invitation = Invitation::new(proof(&request.proof)?, request.uses);
    invitation.template.clone_from(&request.template);
    invitation.settings.clone_from(&request.settings);
    invitation.rate = rate("rate", &request.rate)?;
    invitation.address_rate = rate("address-rate", &request.address_rate)?;
    invitation.api_host = api_host(&request.api_host)?;
    invitation.api_ca = certificates(&request.api_ca)?;
    Ok(invitation)
}

/// Checks an address that visitors paste into a shell.
fn api_host(text: &str) -> Result<String> {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-.:[]".contains(c);
    let authority = text.strip_prefix("tcp://").and_then(|rest| rest.rsplit_once(':'));
    let is_valid = authority.is_some_and(|(host, port)| {
        !host.is_empty() && host.chars().all(is_plain) && port.parse::<u16>().is_ok()
    });
    match text.is_empty() || (is_valid && text.len() <= API_HOST_BYTES_MAX) {
        true => Ok(text.to_owned()),
        false => Err(Error::invalid(format!("api-host: `{}` is not an address", excerpt(text)))
            .hint("for example `tcp://lab.example.com:2376`")),
    }
}

/// Encodes the certificates in `text` again, so that visitors get nothing else from that file.
fn certificates(text: &str) -> Result<String> {
    let blocks = pem::parse_many(text).unwrap_or_default();
    let are_certificates = blocks.iter().all(|block| block.tag() == "CERTIFICATE");
    if !are_certificates || text.len() > CA_BYTES_MAX || blocks.is_empty() != text.is_empty() {
        let rule = format!("only certificates in PEM form, in at most {CA_BYTES_MAX} bytes");
        return Err(Error::invalid(format!("api-ca must hold {rule}")));
    }
    let bare = blocks.iter().map(|block| pem::Pem::new(block.tag(), block.contents()));
    Ok(bare.map(|block| pem::encode(&block).replace('\r', "")).collect())
}

impl Control {
    pub(crate) async fn create_invitation(
        &self,
        request: Request<pb::CreateInvitationRequest>,
    ) -> RpcResult<pb::CreateInvitationResponse> {
        let control = self.current_for_caller(request.extensions(), "CreateInvitation").await?;
        answer(Box::pin(control.0.create_invitation(request.into_inner())).await)
    }

    pub(crate) async fn list_invitations(
        &self,
        request: Request<pb::ListInvitationsRequest>,
    ) -> RpcResult<pb::ListInvitationsResponse> {
        let control = self.current_for_caller(request.extensions(), "ListInvitations").await?;
        let view = control.view();
        let all = Vec::from_iter(view.all::<Invitation>());
        let mut invitations = Vec::new();
        for (name, invitation) in all {
            invitations.push(control.0.describe_invitation(&view, name, invitation).await);
        }
        answer(Ok(pb::ListInvitationsResponse { invitations }))
    }

    pub(crate) async fn remove_invitation(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::Removed> {
        let control = self.current_for_caller(request.extensions(), "RemoveInvitation").await?;
        let name = request.into_inner().name;
        let removed = control.0.write(|view, _| {
            Invitation::named(view, &name)?;
            let removed = pb::Removed { id: name.clone(), name: name.clone() };
            Ok((Invitation::removal(view, &name), removed))
        });
        answer(removed.await)
    }

    pub(crate) async fn update_invitation(
        &self,
        request: Request<pb::UpdateInvitationRequest>,
    ) -> RpcResult<pb::UpdateInvitationResponse> {
        let control = self.current_for_caller(request.extensions(), "UpdateInvitation").await?;
        answer(Box::pin(control.0.change_invitation(request.into_inner(), LinkChange::Keep)).await)
    }

    pub(crate) async fn close_invitation(
        &self,
        request: Request<pb::UpdateInvitationRequest>,
    ) -> RpcResult<pb::UpdateInvitationResponse> {
        let control = self.current_for_caller(request.extensions(), "CloseInvitation").await?;
        let pb::UpdateInvitationRequest { name, dry_run, .. } = request.into_inner();
        let update = pb::UpdateInvitationRequest { name, dry_run, ..Default::default() };
        answer(Box::pin(control.0.change_invitation(update, LinkChange::Close)).await)
    }

    pub(crate) async fn renew_invitation(
        &self,
        request: Request<pb::RenewInvitationRequest>,
    ) -> RpcResult<pb::UpdateInvitationResponse> {
        let control = self.current_for_caller(request.extensions(), "RenewInvitation").await?;
        let request = request.into_inner();
        let link = proof(&request.proof).map_err(|error| skep_wire::to_status(&error))?;
        let update = request.update.unwrap_or_default();
        answer(Box::pin(control.0.change_invitation(update, LinkChange::Renew(link))).await)
    }

    pub(crate) async fn preview_invitation(
        &self,
        request: Request<pb::InvitationToken>,
    ) -> RpcResult<pb::InvitationPreview> {
        answer(self.0.preview_invitation(request.get_ref()).await)
    }

    pub(crate) async fn accept_invitation(
        &self,
        request: Request<pb::AcceptInvitationRequest>,
    ) -> RpcResult<pb::AcceptedInvitation> {
        let from = rates::client_address(request.extensions().get());
        let control = self.for_caller(request.extensions(), "AcceptInvitation");
        let control = control.map_err(|error| skep_wire::to_status(&error))?;
        let accepted = Box::pin(control.0.accept_invitation(request.into_inner(), from)).await;
        answer(accepted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn visitors_paste_only_an_address_and_certificates() {
        for valid in ["", "tcp://lab.example.com:2376", "tcp://[2001:db8::1]:1"] {
            assert_eq!(api_host(valid).unwrap(), valid);
        }
        for invalid in ["lab:2376", "tcp://lab", "tcp://:1", "tcp://a'b:1", "unix:///run/a"] {
            assert!(api_host(invalid).is_err(), "{invalid}");
        }
        let block = |tag: &str| format!("-----BEGIN {tag}-----\nAAAA\n-----END {tag}-----\n");
        let certificate = block("CERTIFICATE");
        assert_eq!(certificates(&format!("EOF\n{certificate}")).unwrap(), certificate);
        assert_eq!(certificates("").unwrap(), "");
        for invalid in ["text".to_owned(), certificate + &block("PRIVATE KEY")] {
            assert!(certificates(&invalid).is_err(), "{invalid}");
        }
    }
}
