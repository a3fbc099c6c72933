//! The leader's shell, as in `manager/src/control/stores/`.

use skep_api::{AssignmentItem, Id, Node, NodeState, Result, StoreHome, StoreRecord, StoreTable};
use skep_data_core::placement::{Source, Step};
use skep_manager_core::{
    Change, Object, ReportOutcome, StoreCopy, StoreName, StorePlan, StoreReport, View, assignments,
    replication,
};

use super::ledger::Content;
use super::nodes::{Link, StoreId};
use super::{Sim, unavailable};

/// The lookups of a name before the leader gives up: so few that this happens often.
const LOOKS_MAX: usize = 3;

/// The old home's job in a move. The node notices some time after it is dropped.
#[derive(Clone)]
struct Sender<'a> {
    sim: &'a Sim,
    link: Link,
    successor: StoreId,
}

impl Drop for Sender<'_> {
    fn drop(&mut self) {
        let (link, successor) = (self.link, self.successor);
        self.sim.now(|world| {
            world.send(move |world| world.with_home(link, |it| it.end_sending(successor)));
        });
    }
}

impl Sim {
    /// Performs the steps of a plan. An import unpacks `backup`, or else new content.
    pub(super) async fn place(&self, mut plan: StorePlan, backup: Option<Content>) -> Result<()> {
        let to = plan.placement.to;
        let content = backup.unwrap_or_else(|| self.now(|world| world.new_content(&plan)));
        let target = self.connect(to.home)?;
        let builder = self.connect(StoreHome::Node(target.node))?;
        let mut sender = None;
        loop {
            self.sleep_until(self.now(|world| world.disturb(&plan))).await;
            let outcome = match plan.placement.step() {
                // There are no tenants, so it only takes time.
                Step::Reserve => self.travel().await,
                Step::Create | Step::Import => {
                    self.call(builder, |it| it.keep(to.id, content)).await
                }
                Step::Load => self.load(builder, target, to.id).await,
                Step::Transfer(from) => {
                    self.transfer(from, target, to).await.map(|job| sender = Some(job))
                }
                Step::Commit => {
                    let _sender = sender.take();
                    self.write(|view, _| plan.admit_commit(view)).await
                }
                Step::AwaitName => self.await_name(&plan.name).await,
                Step::Delete(record) => self.delete(record).await,
                Step::Done(result) => return result,
            };
            plan.placement.advance(outcome);
        }
    }

    async fn load(&self, builder: Link, group: Link, id: StoreId) -> Result<()> {
        let content = self.call(builder, |home| home.delete(id)).await?;
        let content = content.ok_or_else(|| unavailable("the files are missing"))?;
        self.call(group, |home| home.keep(id, content)).await
    }

    async fn transfer(
        &self,
        from: StoreRecord,
        target: Link,
        to: StoreRecord,
    ) -> Result<Sender<'_>> {
        let link = self.connect(from.home)?;
        let sender = Sender { sim: self, link, successor: to.id };
        self.call(link, |home| home.begin_sending(from.id, to.id)).await??;
        let content = self.call(link, |home| home.fence(to)).await?;
        let content = content.ok_or_else(|| unavailable("the store was deleted"))?;
        if self.now(|world| world.fails(200)) {
            // The old home stops waiting, which the leader does not notice.
            drop(sender.clone());
        }
        self.call(target, |home| home.keep(to.id, content)).await.map(|()| sender)
    }

    async fn await_name(&self, name: &StoreName) -> Result<()> {
        for _ in 0..LOOKS_MAX {
            let Some(record) = name.awaited_data(&self.view()) else { return Ok(()) };
            let stores = self.call(self.connect(record.home)?, |home| home.list()).await?;
            if stores.iter().any(|held| held.is_named_data_of(record)) {
                return Ok(());
            }
        }
        Err(unavailable("the data has no name yet"))
    }

    async fn delete(&self, record: StoreRecord) -> Result<()> {
        self.call(self.connect(record.home)?, |home| home.delete(record.id)).await?;
        self.write(|view, _| Ok(Vec::from_iter(StoreCopy::forget(view, record)))).await
    }

    pub(super) fn plan(
        &self,
        name: &StoreName,
        source: Source,
        home: StoreHome,
    ) -> Result<StorePlan> {
        self.now(|world| name.plan_at(&world.log.view(), source, home, &mut world.ids))
    }

    pub(super) async fn convert(&self) -> Result<()> {
        let view = self.view();
        let due = replication::due_conversions(&view);
        let Some((name, home)) = self.now(|world| world.chance.any(&due)) else { return Ok(()) };
        self.place(self.plan(&name, Source::Home(name.find(&view)?), home)?, None).await
    }

    pub(super) async fn keep_group(&self) -> Result<()> {
        self.record(|view, ids| Ok((replication::reconcile_group(view, ids), ()))).await
    }

    /// Records a node's state and its news of the group, and sends it its table.
    pub(super) async fn session(&self, node: Id<Node>) -> Result<()> {
        let is_down = self.now(|world| world.machine(node).is_down);
        let state = if is_down { NodeState::Down } else { NodeState::Ready };
        let update = |view: &View| {
            let mut next = view.node(node).filter(|it| it.status.state != state)?.clone();
            next.status.state = state;
            Some(Change::Update(Object::Node(next)))
        };
        self.write(|view, _| Ok(Vec::from_iter(update(view)))).await?;
        let link = self.connect(StoreHome::Node(node))?;
        let view = self.view();
        let version = (self.now(|world| world.log.term), view.version());
        if self.now(|world| world.machine(node).assigned) != version {
            self.call(link, |home| home.assign(table(&view, node))).await?;
            self.now(|world| world.machine(node).assigned = version);
        }
        let report = self.now(|world| world.machine(node).group_report(node));
        let Some((id, report)) = report else { return Ok(()) };
        self.travel().await?;
        self.write(|view, _| Ok(Vec::from_iter(replication::admit_report(view, node, id, &report))))
            .await
    }

    pub(super) async fn report(&self, home: StoreHome) -> Result<()> {
        let link = self.connect(home)?;
        if home != StoreHome::Group && replication::takes_group_copy(&self.view(), link.node) {
            let copy =
                self.now(|world| Some(world.machine(link.node).replica.as_ref()?.home.list()));
            if let Some(stores) = copy.filter(|stores| !stores.is_empty()) {
                self.judge(StoreReport::of_group_copy(link.node, stores)).await?;
            }
        }
        let stores = self.call(link, |home| home.report()).await?;
        let mut successors = Vec::from_iter(stores.iter().filter_map(|held| held.successor));
        let disk_key = match home {
            StoreHome::Node(node) => node.to_string(),
            StoreHome::Group => {
                replication::admit_reporter(&self.view(), link.node).map(|()| String::new())?
            }
        };
        let outcome = self.judge(StoreReport::new(home, disk_key.as_bytes(), stores)).await?;
        if home == StoreHome::Group {
            self.write(|view, _| Ok(Vec::from_iter(replication::end_survey(view)))).await?;
        }
        successors.retain(|successor| outcome.resume.contains(&successor.id));
        self.now(|world| {
            if outcome != ReportOutcome::default() && !world.fails(100) {
                world.note(format!("{} is told {outcome:?}", world.host(home)));
                world.send(move |world| world.with_home(link, |home| home.settle(&outcome)));
            }
        });
        for successor in successors {
            let stores = self.call(self.connect(successor.home)?, |home| home.list()).await?;
            if stores.iter().any(|held| held.id == successor.id && held.is_unused(&self.view())) {
                self.delete(successor).await?;
            }
        }
        Ok(())
    }

    async fn judge(&self, mut report: StoreReport) -> Result<ReportOutcome> {
        let began = self.view();
        for rival in report.rivals(&began) {
            let Ok(link) = self.connect(rival) else { continue };
            let stores = self.call(link, |home| home.list()).await;
            report.probed.extend(stores.map(|stores| (rival, stores)));
        }
        report.expire_probes(&began, &self.view());
        for held in report.adoptions(&self.view()) {
            self.write(|view, _| report.admit_adoption(view, held)).await?;
        }
        self.record(|view, _| Ok(report.admit_rest(view))).await
    }
}

fn table(view: &View, node: Id<Node>) -> StoreTable {
    let table = assignments(view, node).into_values().find_map(|item| match item {
        AssignmentItem::Stores(table) => Some(std::sync::Arc::unwrap_or_clone(table)),
        _ => None,
    });
    table.unwrap_or_default()
}
