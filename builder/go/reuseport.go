package reuseport

import "net"

// Listen opens an ordinary listener, because a task has no other process that could share the port.
func Listen(network, address string) (net.Listener, error) { return net.Listen(network, address) }
