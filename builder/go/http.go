// When the task stops, a server closes each connection once it has no request.

package http

import (
	skep "internal/poll"
	"sync"
)

var runningServers sync.Map

func noteServer(server *Server) {
	if _, isKnown := runningServers.LoadOrStore(server, nil); isKnown {
		return
	}
	server.RegisterOnShutdown(func() { runningServers.Delete(server) })
	skep.EndKeepAlives = func(closesIdle bool) {
		runningServers.Range(func(server, _ any) bool {
			server.(*Server).disableKeepAlives.Store(true)
			if closesIdle {
				server.(*Server).closeIdleConns()
			}
			return true
		})
	}
}
