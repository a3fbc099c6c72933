//! The warnings about requests to Docker's API. None is a danger: those are found in admission.

skep_api::warnings! {
    // Fields that mean nothing for a component.
    note unused_field(field, reason) = "{field} has no effect: {reason}";
    note unknown_field(field) = "{field} has no effect";
    note unused_swap() = "SwapBytes and MemorySwappiness have no effect: components have no swap";
    note unused_driver_options() = "DriverOpts of networks have no effect: Skep has no network drivers";

    // Settings that Docker's client leaves out of an update. Those that restrict access outlast a deploy.
    note dropped_option(service, label, outcome) = "service {service}: {label} was {outcome}";
    note dropped_address(service, target, protocol, outcome) = "service {service}: port {target}/{protocol} {outcome}";
}
