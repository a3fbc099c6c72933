// When the task stops, a server closes each connection once it has no request.

package http

import (
	"internal/skep"
	"sync"
)

var runningServers sync.Map

func noteServer(server *Server) {
	if _, isKnown := runningServers.LoadOrStore(server, nil); isKnown {
		return
	}
	server.RegisterOnShutdown(func() { runningServers.Delete(server) })
	skep.CloseIdle = func() {
		runningServers.Range(func(server, _ any) bool {
			server.(*Server).SetKeepAlivesEnabled(false)
			return true
		})
	}
}
