// The node's calls, which runtime/src/host/preview1/network.rs describes. They join this package
// because Go does not reliably find a new one of its library in an overlay.

package poll

import (
	"sync"
	"sync/atomic"
	"syscall"
	"time"
	"unsafe"
)

// Address is an IPv6 address, to which IPv4 is mapped, and a port.
type Address struct {
	IP   [16]byte
	Port uint16
}

//go:wasmimport skep:preview1@0.1.0 tcp_listen
//go:noescape
func Listen(at, fd unsafe.Pointer) uint32

//go:wasmimport skep:preview1@0.1.0 tcp_connect
//go:noescape
func Connect(to, fd unsafe.Pointer) uint32

//go:wasmimport skep:preview1@0.1.0 udp_open
//go:noescape
func OpenUDP(at, peer, fd unsafe.Pointer) uint32

//go:wasmimport skep:preview1@0.1.0 udp_receive
//go:noescape
func Receive(fd int32, buffer unsafe.Pointer, room uint32, from, size unsafe.Pointer) uint32

//go:wasmimport skep:preview1@0.1.0 udp_send
//go:noescape
func Send(fd int32, data unsafe.Pointer, size uint32, to unsafe.Pointer) uint32

//go:wasmimport skep:preview1@0.1.0 addresses
//go:noescape
func Addresses(fd int32, pair unsafe.Pointer) uint32

//go:wasmimport skep:preview1@0.1.0 lookup_start
//go:noescape
func StartLookup(name unsafe.Pointer, size uint32, fd unsafe.Pointer) uint32

//go:wasmimport skep:preview1@0.1.0 lookup_next
//go:noescape
func NextAddress(fd int32, address unsafe.Pointer) uint32

//go:wasmimport skep:preview1@0.1.0 stop_notice
//go:noescape
func stopNotice(fd unsafe.Pointer) uint32

//go:wasmimport skep:preview1@0.1.0 authorities
//go:noescape
func authorities(host unsafe.Pointer, length uint32, buffer unsafe.Pointer, room uint32, size unsafe.Pointer) uint32

// Error converts the result of a call.
func Error(errno uint32) error {
	if errno == 0 {
		return nil
	}
	return syscall.Errno(errno)
}

// Authorities returns the DER of a host's private authorities, or without a host of the node's.
func Authorities(host string) ([]byte, error) {
	var der []byte
	for {
		var size uint32
		name, buffer := unsafe.Pointer(unsafe.StringData(host)), unsafe.Pointer(unsafe.SliceData(der))
		errno := authorities(name, uint32(len(host)), buffer, uint32(len(der)), unsafe.Pointer(&size))
		if errno != 0 || int(size) <= len(der) {
			return der[:size], Error(errno)
		}
		der = make([]byte, size)
	}
}

var (
	// Signal passes a stop to the program, and reports whether the program takes it.
	Signal = func() bool { return false }
	// EndKeepAlives makes each response the last of its connection, and can close the idle ones.
	EndKeepAlives = func(closesIdle bool) {}
	// Accepted counts the open connections of all listeners.
	Accepted atomic.Int32

	watching sync.Once
)

// Closing an idle connection can cross a request, so busy clients get this long to leave by themselves.
const leavingTime = 500 * time.Millisecond

// WatchStop makes the program follow a stop of its task. One that takes no signal exits as after
// SIGTERM, but first answers its clients.
func WatchStop() {
	watching.Do(func() {
		var fd int32
		if err := Error(stopNotice(unsafe.Pointer(&fd))); err != nil {
			println("cannot learn when the task stops:", err.Error())
			return
		}
		go func() {
			notice := FD{Sysfd: int(fd), IsStream: true, ZeroReadIsEOF: true}
			notice.Init("tcp", true)
			notice.Read(make([]byte, 1))
			EndKeepAlives(false)
			// Lets the listeners accept the connections that are still queued.
			time.Sleep(time.Millisecond)
			for start := time.Now(); Accepted.Load() > 0 && time.Since(start) < leavingTime; {
				time.Sleep(10 * time.Millisecond)
			}
			if Signal() {
				return
			}
			for Accepted.Load() > 0 {
				EndKeepAlives(true)
				time.Sleep(10 * time.Millisecond)
			}
			syscall.Exit(128 + int(syscall.SIGTERM))
		}()
	})
}
