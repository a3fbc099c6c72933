//! Arbitrary typed assignment items.

use super::*;

/// One node's items, with at least one of every extension.
pub(crate) fn typed_items() -> impl Strategy<Value = Vec<Item>> {
    let single = prop_oneof![
        (id(), secret_bytes()).prop_map(|(id, content)| Item::Secret(id, content)),
        (id(), bytes()).prop_map(|(id, content)| Item::Config(id, Arc::new(content))),
        (id(), balance(), vec(named_service(), 0..3)).prop_map(|(network, balance, services)| {
            Item::Names(NameTable { network, balance, services, callers: Vec::new() })
        }),
        port_route().prop_map(Item::Port),
        id().prop_map(|node| Item::Peer(PeerNode { node, place: PeerPlace::Removed })),
    ];
    let others = (node_extension(), store_table(), tombstones());
    let groups = (vec(task_items(), 1..3), vec(route_items(), 1..3), vec(certificate(), 1..5));
    (vec(single, 0..4), others, groups)
        .prop_map(|(mut items, (node, stores, tombstones), (tasks, routes, certificates))| {
            items.extend([node, stores, tombstones]);
            items.extend(tasks.into_iter().chain(routes).flatten());
            items.extend(Item::certificates(certificates));
            items
        })
        .prop_shuffle()
}

prop_compose! {
    fn task_items()(
        task in assignment(),
        (reserved, autoscale) in any::<(u64, Option<u64>)>(),
        volume_labels in btree_map(text(), labels(), 0..3),
        hosts in vec((text(), any::<IpAddr>()), 0..3),
        (strict_imports, deny_wasi_0_3) in any::<(bool, bool)>(),
        (tenant, stack, body) in (option::of(text()), option::of(text()), text()),
        stores in texts(),
    ) -> [Item; 2] {
        let tenant = tenant.map(|name| Tenant::new(name.clone(), &name));
        let mut extension = GrantExtension {
reserved_memory_bytes: reserved,
autoscale_nano_cpus: autoscale,
volume_labels,
hosts,
strict_imports,
deny_wasi_0_3,
stores: stores.into_iter().map(|label| (label, StoreSpec::default())).collect(),
..Default::default()
};
        extension.health_request.body = body;
        extension.storage.stack = stack;
        extension.storage.tenant = tenant.as_ref().map(Tenant::storage);
        extension.tenant = tenant.map(|tenant| Box::new(tenant.grant()));
        [Item::Grant(task.task, Arc::new(extension)), Item::Task(Box::new(task))]
    }
}

prop_compose! {
    fn route_items()(
        port in port_route(),
        routes in vec((text(), text(), any::<(Option<u16>, Option<u32>, bool)>()), 1..3),
        scales_to_zero: bool,
    ) -> [Item; 2] {
        let routes = routes.into_iter().map(|(host, path, (port, weight, strip_prefix))| {
            RouteSpec {
host,
path,
port,
weight,
strip_prefix,
..Default::default()
}
        });
        let routes = ServiceRoutes::new(port.service, routes.collect());
        let mut backend = RouteBackend::from(port);
        backend.scales_to_zero = scales_to_zero;
        [Item::Routes(Arc::new(routes)), Item::Backend(Arc::new(backend))]
    }
}

prop_compose! {
    fn node_extension()(ports in vec((protocol(), any::<(IpAddr, u16)>()), 0..3)) -> Item {
        let mut extension = NodeExtension::default();
        let ports = ports.into_iter().map(|(protocol, at)| PortAddress { protocol, at: at.into() });
        extension.port_addresses = ports.collect();
        Item::Node(Arc::new(extension))
    }
}

prop_compose! {
    fn store_table()(
        stores in vec((id::<Service>(), id::<StoreRecord>(), id::<Node>(), text()), 0..3),
        size_bytes: u64,
    ) -> Item {
        let mut table = StoreTable::default();
        for (service, id, home, name) in stores {
            let record = StoreRecord { id, home: StoreHome::Node(home) };
            let location = StoreLocation { record, home_name: name.clone() };
            table.locations.entry(service).or_default().insert(name, location);
            table.hosted.insert(id, HostedStore { size_bytes, clients: [home].into(), tenant: None });
        }
        Item::Stores(Arc::new(table))
    }
}

prop_compose! {
    fn tombstones()(all in vec((text(), vec(id::<StoreRecord>(), 0..3), any::<u64>()), 0..3)) -> Item {
        let all = all.into_iter().map(|(tenant, stores, removed_secs)| {
            Tombstone {
tenant,
stores,
removed_secs,

}
        });
        Item::Tombstones(Arc::new(Tombstones(all.collect())))
    }
}

prop_compose! {
    fn certificate()(
        (host, pem, challenge) in (text(), text(), option::of(text())),
        not_after: u64,
    ) -> RouteCertificate {
        RouteCertificate {
host,
pem: KeyText(pem),
challenge,
not_after,
..Default::default()
}
    }
}
