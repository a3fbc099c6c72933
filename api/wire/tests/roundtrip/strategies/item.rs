//! Arbitrary assignment items of the kinds that are sent as JSON.

use super::*;

pub(super) fn with_json() -> impl Strategy<Value = AssignmentItem> {
    prop_oneof![
        node_settings(),
        routes(),
        backend(),
        store_table(),
        tombstones(),
        vec(certificate(), 1..5).prop_map(|all| AssignmentItem::certificates(all).remove(0)),
    ]
}

prop_compose! {
    fn routes()(
        service in id(),
        routes in vec((text(), text(), any::<(Option<u16>, Option<u32>, bool)>()), 1..3),
    ) -> AssignmentItem {
        let routes = routes.into_iter().map(|(host, path, (port, weight, strip_prefix))| {
            RouteSpec { host, path, port, weight, strip_prefix, ..Default::default() }
        });
        AssignmentItem::Routes(Arc::new(ServiceRoutes::new(service, routes.collect())))
    }
}

prop_compose! {
    fn backend()(port in port_route(), scales_to_zero: bool) -> AssignmentItem {
        let mut backend = RouteBackend::from(port);
        backend.scales_to_zero = scales_to_zero;
        AssignmentItem::Backend(Arc::new(backend))
    }
}

prop_compose! {
    fn node_settings()(ports in vec((protocol(), any::<(IpAddr, u16)>()), 0..3)) -> AssignmentItem {
        let ports = ports.into_iter().map(|(protocol, at)| PortAddress { protocol, at: at.into() });
        let settings = NodeSettings { port_addresses: ports.collect(), ..Default::default() };
        AssignmentItem::Node(Arc::new(settings))
    }
}

prop_compose! {
    fn store_table()(
        stores in vec((id::<Service>(), id::<StoreRecord>(), id::<Node>(), text()), 0..3),
        size_bytes: u64,
    ) -> AssignmentItem {
        let mut table = StoreTable::default();
        for (service, id, home, name) in stores {
            let record = StoreRecord { id, home: StoreHome::Node(home) };
            let location = StoreLocation { record, home_name: name.clone() };
            table.locations.entry(service).or_default().insert(name, location);
            table.hosted.insert(id, HostedStore { size_bytes, clients: [home].into(), tenant: None });
        }
        AssignmentItem::Stores(Arc::new(table))
    }
}

prop_compose! {
    fn tombstones()(all in vec((text(), vec(id::<StoreRecord>(), 0..3), any::<u64>()), 0..3)) -> AssignmentItem {
        let all = all.into_iter().map(|(tenant, stores, removed_secs)| {
            Tombstone { tenant, stores, removed_secs }
        });
        AssignmentItem::Tombstones(Arc::new(Tombstones(all.collect())))
    }
}

prop_compose! {
    fn certificate()(
        (host, pem, challenge) in (text(), text(), option::of(text())),
        not_after: u64,
    ) -> RouteCertificate {
        RouteCertificate { host, pem: KeyText(pem), challenge, not_after, ..Default::default() }
    }
}
