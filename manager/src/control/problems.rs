//! The `Problems` service. No response contains a webhook's address.

use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use skep_api::{Error, ErrorKind, KeyText, Result};
use skep_manager_core::View;
use skep_manager_core::problems::{
    Acknowledgement, NodeFaults, Problem, Webhook, WebhookType, failing_services,
};
use skep_wire::pb;
use tonic::Request;

use super::{Control, Inner};
use crate::crypt::random;
use crate::notify::{Notifier, parse_address};
use crate::response::{RpcResult, answer};

/// Standard Webhooks asks for 24 to 64 bytes.
const SIGNING_KEY_LEN: usize = 32;

/// Lists problems for every user, and serves webhooks to administrators.
pub(crate) struct ProblemService {
    pub(crate) control: Control,
    pub(crate) notifier: Notifier,
}

impl ProblemService {
    pub(crate) async fn list_problems(
        &self,
        request: Request<pb::ListProblemsRequest>,
    ) -> RpcResult<pb::ListProblemsResponse> {
        let control = self.control.current_for_caller(request.extensions(), "ListProblems").await?;
        let all = control.0.list_problems(&self.notifier).into_iter();
        let mut response = pb::ListProblemsResponse::default();
        response.problems.extend(all.filter(|it| it.0.is_none()).map(|it| it.1));
        answer(Ok(response))
    }

    pub(crate) async fn list_acknowledged_problems(
        &self,
        request: Request<pb::ListProblemsRequest>,
    ) -> RpcResult<pb::ListAcknowledgedProblemsResponse> {
        let call = "ListAcknowledgedProblems";
        let control = self.control.current_for_caller(request.extensions(), call).await?;
        let now = control.0.group.reader().clock.now();
        let mut response = pb::ListAcknowledgedProblemsResponse::default();
        for (acknowledgement, problem) in control.0.list_problems(&self.notifier) {
            let Some(acknowledgement) = acknowledgement else { continue };
            let mut row = pb::AcknowledgedProblem::default();
            if let Acknowledgement::Until(end) = acknowledgement {
                row.remaining_ns = Some(end.as_nanos().saturating_sub(now.as_nanos()));
            }
            row.problem = Some(problem);
            response.problems.push(row);
        }
        answer(Ok(response))
    }

    pub(crate) async fn acknowledge_problem(
        &self,
        request: Request<pb::AcknowledgeProblemRequest>,
    ) -> RpcResult<pb::AcknowledgeProblemResponse> {
        let control =
            self.control.current_for_caller(request.extensions(), "AcknowledgeProblem").await?;
        let (request, problems) = (request.get_ref(), self.notifier.problems());
        let duration = request.duration_ns.map(Duration::from_nanos);
        let now = control.0.group.reader().clock.now();
        let admit =
            |view: &View| Acknowledgement::admit(view, &problems, &request.name, duration, now);
        let written = control.0.write(|view, _| Ok((vec![admit(view)?], ()))).await;
        self.notifier.refresh();
        answer(written.map(|()| pb::AcknowledgeProblemResponse::default()))
    }

    pub(crate) async fn unacknowledge_problem(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::AcknowledgeProblemResponse> {
        let control =
            self.control.current_for_caller(request.extensions(), "UnacknowledgeProblem").await?;
        let (name, problems) = (&request.get_ref().name, self.notifier.problems());
        let admit = |view: &View| Acknowledgement::admit_removal(view, &problems, name);
        let written = control.0.write(|view, _| Ok((admit(view)?, ()))).await;
        self.notifier.refresh();
        answer(written.map(|()| pb::AcknowledgeProblemResponse::default()))
    }

    pub(crate) async fn list_failing_services(
        &self,
        request: Request<pb::ListProblemsRequest>,
    ) -> RpcResult<pb::ListFailingServicesResponse> {
        let control =
            self.control.current_for_caller(request.extensions(), "ListFailingServices").await?;
        let (visible, all) = (control.view(), failing_services(&control.0.group.reader().view()));
        let own = all.into_iter().filter(|id| visible.service(*id).is_some());
        let mut response = pb::ListFailingServicesResponse::default();
        response.ids.extend(own.map(|id| id.to_string()));
        answer(Ok(response))
    }

    pub(crate) async fn report_faults(
        &self,
        request: Request<pb::ReportFaultsRequest>,
    ) -> RpcResult<pb::ReportFaultsResponse> {
        answer(self.control.0.store_faults(request).await)
    }

    pub(crate) async fn create_webhook(
        &self,
        request: Request<pb::CreateWebhookRequest>,
    ) -> RpcResult<pb::CreateWebhookResponse> {
        let control =
            self.control.current_for_caller(request.extensions(), "CreateWebhook").await?;
        answer(control.0.create_webhook(request.get_ref()).await)
    }

    pub(crate) async fn list_webhooks(
        &self,
        request: Request<pb::ListWebhooksRequest>,
    ) -> RpcResult<pb::ListWebhooksResponse> {
        let control = self.control.current_for_caller(request.extensions(), "ListWebhooks").await?;
        let (view, mut response) = (control.view(), pb::ListWebhooksResponse::default());
        response.webhooks.extend(Webhook::all(&view).map(|(name, webhook)| row(name, webhook)));
        answer(Ok(response))
    }

    pub(crate) async fn remove_webhook(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::WebhookResponse> {
        let control =
            self.control.current_for_caller(request.extensions(), "RemoveWebhook").await?;
        let name = &request.get_ref().name;
        let written = control.0.write(|view, _| Ok((Webhook::admit_remove(view, name)?, ()))).await;
        answer(written.map(|()| pb::WebhookResponse::default()))
    }

    pub(crate) async fn resume_webhook(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::WebhookResponse> {
        let control =
            self.control.current_for_caller(request.extensions(), "ResumeWebhook").await?;
        let name = &request.get_ref().name;
        let written = control.0.write(|view, _| Ok((Webhook::admit_resume(view, name)?, ()))).await;
        answer(written.map(|()| pb::WebhookResponse::default()))
    }

    pub(crate) async fn test_webhook(
        &self,
        request: Request<pb::ByName>,
    ) -> RpcResult<pb::WebhookResponse> {
        let control = self.control.current_for_caller(request.extensions(), "TestWebhook").await?;
        let tested = control.0.test_webhook(&self.notifier, &request.get_ref().name).await;
        answer(tested.map(|()| pb::WebhookResponse::default()))
    }
}

impl Inner {
    /// The caller's problems, each with its acknowledgement.
    fn list_problems(&self, notifier: &Notifier) -> Vec<(Option<Acknowledgement>, pb::Problem)> {
        let view = self.group.reader().view();
        let is_visible = |problem: &Problem| problem.is_visible(&view, self.stack.as_deref());
        let rows = notifier.problems().into_iter().filter(is_visible).map(|problem| {
            let mut shown = pb::Problem {
                since_ns: view.date_of_past(problem.since).as_nanos(),
                ..Default::default()
            };
            (shown.id, shown.kind, shown.object) = (problem.id, problem.kind, problem.object);
            (shown.stack, shown.cause) = (problem.stack, problem.cause);
            shown.command = problem.command;
            (problem.acknowledgement, shown)
        });
        rows.collect()
    }

    async fn store_faults(
        &self,
        request: Request<pb::ReportFaultsRequest>,
    ) -> Result<pb::ReportFaultsResponse> {
        let (node, report) = (crate::logs::node(&request)?, request.get_ref());
        let tasks = |ids: &[String]| ids.iter().filter_map(|id| id.parse().ok()).collect();
        let mut faults = NodeFaults {
            failing_requests: tasks(&report.failing_requests),
            failing_triggers: tasks(&report.failing_triggers),
            unreachable_routes: tasks(&report.unreachable_routes),
            unreachable_ports: tasks(&report.unreachable_ports),
            unusable_checks: tasks(&report.unusable_checks),
            written_layers: tasks(&report.written_layers),
            baseline_tasks: tasks(&report.baseline_tasks),
            ..Default::default()
        };
        faults.failing_devices.clone_from(&report.failing_devices);
        faults.full_stores = report.full_stores.iter().filter_map(|id| id.parse().ok()).collect();
        let change = faults.admit(&self.group.reader().view(), node)?;
        if let Some(change) = change {
            self.group.propose(vec![change]).await?;
        }
        Ok(pb::ReportFaultsResponse::default())
    }

    async fn create_webhook(
        &self,
        request: &pb::CreateWebhookRequest,
    ) -> Result<pb::CreateWebhookResponse> {
        let kind = WebhookType::parse(&request.kind)?;
        let [delay, interval] =
            [request.delay_ns, request.interval_ns].map(|nanos| nanos.map(Duration::from_nanos));
        let period = kind.period(delay, interval)?;
        let url = request.url.as_ref().map_or("", |url| url.text.trim());
        parse_address(url)?;
        let id = self.ids.lock().next::<Webhook>().to_string();
        let mut webhook = Webhook::new(id, kind, KeyText(url.to_owned()), period);
        webhook.has_tenants = request.tenants;
        let mut response = pb::CreateWebhookResponse::default();
        if kind == WebhookType::Json {
            let key = random::<SIGNING_KEY_LEN>()
                .map_err(|error| Error::internal(format!("cannot generate a key: {error}")))?;
            webhook.key = KeyText(STANDARD.encode(key));
            let prefix = skep_api::SecretFormat::SIGNING_KEY.prefix;
            response.signing_key.get_or_insert_default().text =
                format!("{prefix}{}", webhook.key.0);
        }
        self.write(|view, _| Ok((vec![webhook.admit_create(view, &request.name)?], ()))).await?;
        Ok(response)
    }

    async fn test_webhook(&self, notifier: &Notifier, name: &str) -> Result<()> {
        let webhook = Webhook::find(&self.view(), name)?.clone();
        notifier.test(name, &webhook).await.map_err(|failure| {
            Error::new(ErrorKind::FailedPrecondition, format!("webhook {name}: {}", failure.reason))
                .hint("check the address, and that the leader can reach it")
        })
    }
}

fn row(name: &str, webhook: &Webhook) -> pb::Webhook {
    let mut row = pb::Webhook::default();
    (row.name, row.kind) = (name.to_owned(), webhook.kind.name().to_owned());
    row.period_ns = skep_wire::nanos(webhook.period);
    (row.is_paused, row.error) = (webhook.is_paused, webhook.delivery.error.clone());
    row.tenants = webhook.has_tenants;
    row
}
