// TCP, UDP and names on the task's network. Unix sockets remain Go's own, within the program.

package net

import (
	"context"
	"internal/poll"
	skep "internal/poll"
	"os"
	"syscall"
	"unsafe"
)

type control = func(context.Context, string, string, syscall.RawConn) error

// A program that cannot listen must not import the call, because `skep up` takes it for a server.
var listenOnHost func(at, fd unsafe.Pointer) uint32

func allowListening() {
	listenOnHost = func(at, fd unsafe.Pointer) uint32 { return skep.Listen(at, fd) }
	skep.WatchStop()
}

func socket(ctx context.Context, network string, family, kind, protocol int, onlyIPv6 bool, local, remote sockaddr, check control) (*netFD, error) {
	if family == syscall.AF_UNIX || kind == syscall.SOCK_RAW {
		return inProcessSocket(ctx, network, family, kind, protocol, onlyIPv6, local, remote, check)
	}
	at, to := toHost(local), toHost(remote)
	if ip := IP(at.IP[:]); ip.IsUnspecified() {
		// A listener at `::` also gets IPv4. A UDP socket has one family, and the task's networks have IPv4.
		if family == syscall.AF_INET || (kind == syscall.SOCK_DGRAM && remote == nil && !onlyIPv6) {
			family = syscall.AF_INET
			copy(ip, IPv4zero)
		} else {
			copy(ip, IPv6unspecified)
		}
	}
	var number int32
	var errno uint32
	call, out := "connect", unsafe.Pointer(&number)
	switch {
	case kind == syscall.SOCK_DGRAM:
		call, errno = "bind", skep.OpenUDP(unsafe.Pointer(&at), unsafe.Pointer(&to), out)
	case remote == nil && isTaken(at, onlyIPv6):
		call, errno = "bind", uint32(syscall.EADDRINUSE)
	case remote == nil:
		call, errno = "bind", listenOnHost(unsafe.Pointer(&at), out)
	case at.Port != 0 || !IP(at.IP[:]).IsUnspecified():
		call, errno = "bind", uint32(syscall.ENOTSUP)
	default:
		errno = skep.Connect(unsafe.Pointer(&to), out)
	}
	if errno != 0 {
		return nil, os.NewSyscallError(call, skep.Error(errno))
	}
	isStream := kind == syscall.SOCK_STREAM
	fd := &netFD{net: network, family: family, sotype: kind, isConnected: remote != nil}
	fd.pfd = poll.FD{Sysfd: int(number), IsStream: isStream, ZeroReadIsEOF: isStream}
	err := fd.init()
	// No connection is attempted before the wait below, so this can still forbid it.
	if err == nil && check != nil {
		err = fd.runControl(ctx, check, local, remote)
	}
	if err == nil {
		err = wrapSyscallError(call, fd.await(ctx, fd.pfd.RawWrite, fd.readAddresses))
	}
	if err != nil {
		fd.Close()
		return nil, err
	}
	if isStream && remote == nil {
		listeners[fd] = onlyIPv6
	}
	return fd, nil
}

// The open TCP listeners, and whether each is only for IPv6.
var listeners = map[*netFD]bool{}

// isTaken reports a conflict between an IPv4 listener and one for both families, which the node would allow.
func isTaken(at skep.Address, onlyIPv6 bool) bool {
	ip := IP(at.IP[:])
	hasBoth := func(ip IP, onlyIPv6 bool) bool { return !onlyIPv6 && ip.Equal(IPv6unspecified) }
	for fd, otherOnlyIPv6 := range listeners {
		other := fd.laddr.(*TCPAddr)
		overlaps := (hasBoth(ip, onlyIPv6) && other.IP.To4() != nil) || (hasBoth(other.IP, otherOnlyIPv6) && ip.To4() != nil)
		if overlaps && other.Port == int(at.Port) {
			return true
		}
	}
	return false
}

func (fd *netFD) runControl(ctx context.Context, check control, local, remote sockaddr) error {
	network, address := fd.net[:3]+"6", ""
	if fd.family == syscall.AF_INET {
		network = fd.net[:3] + "4"
	}
	if remote != nil {
		address = remote.String()
	} else if local != nil {
		address = local.String()
	}
	return check(ctx, network, address, newRawConn(fd))
}

// await repeats a call of the node until it no longer asks to wait, or the context ends.
func (fd *netFD) await(ctx context.Context, wait func(func(uintptr) bool) error, call func() uint32) error {
	stop := context.AfterFunc(ctx, func() { fd.pfd.SetDeadline(aLongTimeAgo) })
	var errno uint32
	err := wait(func(uintptr) bool {
		errno = call()
		return errno != uint32(syscall.EAGAIN)
	})
	if !stop() {
		return mapErr(ctx.Err())
	}
	if err != nil {
		return err
	}
	return skep.Error(errno)
}

func (fd *netFD) readAddresses() uint32 {
	var pair [2]skep.Address
	errno := skep.Addresses(int32(fd.pfd.Sysfd), unsafe.Pointer(&pair))
	if errno == 0 {
		fd.setAddr(fd.fromHost(pair[0]), fd.fromHost(pair[1]))
	}
	return errno
}

func (fd *netFD) fromHost(address skep.Address) Addr {
	ip, port := IP(address.IP[:]), int(address.Port)
	if short := ip.To4(); short != nil {
		ip = short
	}
	if port == 0 {
		return nil
	} else if fd.sotype == syscall.SOCK_DGRAM {
		return &UDPAddr{IP: ip, Port: port}
	}
	return &TCPAddr{IP: ip, Port: port}
}

// Socket options have no effect. Libraries such as MySQL's driver give up if one fails.
func withoutEffect(error) error { return nil }

func toHost(address sockaddr) skep.Address {
	if tcp, _ := address.(*TCPAddr); tcp != nil {
		return hostAddress(tcp.IP, tcp.Port)
	}
	if udp, _ := address.(*UDPAddr); udp != nil {
		return hostAddress(udp.IP, udp.Port)
	}
	return skep.Address{}
}

func hostAddress(ip IP, port int) skep.Address {
	address := skep.Address{Port: uint16(port)}
	copy(address.IP[:], ip.To16())
	return address
}

func acceptedFD(number int) *netFD {
	fd := newFD("tcp", number)
	fd.readAddresses()
	fd.isAccepted = true
	skep.Accepted.Add(1)
	return fd
}

func (fd *netFD) Close() error {
	if fd.isAccepted {
		fd.isAccepted = false
		defer skep.Accepted.Add(-1)
	}
	delete(listeners, fd)
	return fd.closeDescriptor()
}

func (r *Resolver) lookupHost(ctx context.Context, host string) (texts []string, err error) {
	found, err := r.lookupIP(ctx, "ip", host)
	for _, address := range found {
		texts = append(texts, address.String())
	}
	return texts, err
}

func (r *Resolver) lookupIP(ctx context.Context, network, host string) (found []IPAddr, err error) {
	if r != nil && r.Dial != nil {
		return r.lookupIPWithDNS(ctx, network, host)
	}
	var number int32
	name := unsafe.Pointer(unsafe.StringData(host))
	if err = skep.Error(skep.StartLookup(name, uint32(len(host)), unsafe.Pointer(&number))); err == nil {
		fd := newFD("tcp", int(number))
		defer fd.Close()
		var next skep.Address
		read := func() uint32 { return skep.NextAddress(number, unsafe.Pointer(&next)) }
		for err = fd.init(); err == nil; {
			if err = fd.await(ctx, fd.pfd.RawRead, read); err == nil {
				ip := next.IP
				found = append(found, IPAddr{IP: ip[:]})
			}
		}
	}
	if err == syscall.ENOENT && found != nil {
		return found, nil
	} else if err == syscall.ENOENT || err == syscall.EINVAL {
		return nil, &DNSError{Name: host, Err: errNoSuchHost.Error(), IsNotFound: true}
	} else if err == syscall.EIO {
		return nil, &DNSError{Name: host, Err: "no name server answers", IsTemporary: true}
	}
	return nil, &DNSError{Name: host, Err: err.Error(), IsTemporary: true, IsTimeout: err == errTimeout}
}

// receive reads a datagram, and stores its sender in an address of 4 or 16 bytes.
func (fd *netFD) receive(buffer, ip []byte, port *int) (int, error) {
	var from skep.Address
	var size uint32
	err := fd.await(context.Background(), fd.pfd.RawRead, func() uint32 {
		at := unsafe.Pointer(unsafe.SliceData(buffer))
		return skep.Receive(int32(fd.pfd.Sysfd), at, uint32(len(buffer)), unsafe.Pointer(&from), unsafe.Pointer(&size))
	})
	copy(ip, from.IP[len(from.IP)-len(ip):])
	*port = int(from.Port)
	return int(size), wrapSyscallError("recvfrom", err)
}

func (fd *netFD) send(data []byte, ip IP, port int) (int, error) {
	to := hostAddress(ip, port)
	err := fd.await(context.Background(), fd.pfd.RawWrite, func() uint32 {
		at := unsafe.Pointer(unsafe.SliceData(data))
		return skep.Send(int32(fd.pfd.Sysfd), at, uint32(len(data)), unsafe.Pointer(&to))
	})
	if err != nil {
		return 0, wrapSyscallError("sendto", err)
	}
	return len(data), nil
}

// The methods below hide those of the network within the program. Control messages are not sent.

type (
	inet4 = syscall.SockaddrInet4
	inet6 = syscall.SockaddrInet6
)

func (fd *netFD) readFromInet4(b []byte, a *inet4) (int, error) {
	return fd.receive(b, a.Addr[:], &a.Port)
}
func (fd *netFD) readFromInet6(b []byte, a *inet6) (int, error) {
	return fd.receive(b, a.Addr[:], &a.Port)
}
func (fd *netFD) writeToInet4(b []byte, a *inet4) (int, error) { return fd.send(b, a.Addr[:], a.Port) }
func (fd *netFD) writeToInet6(b []byte, a *inet6) (int, error) { return fd.send(b, a.Addr[:], a.Port) }

func (fd *netFD) readMsgInet4(b, _ []byte, _ int, a *inet4) (size, _, _ int, err error) {
	size, err = fd.readFromInet4(b, a)
	return
}

func (fd *netFD) readMsgInet6(b, _ []byte, _ int, a *inet6) (size, _, _ int, err error) {
	size, err = fd.readFromInet6(b, a)
	return
}

func (fd *netFD) writeMsgInet4(b, oob []byte, a *inet4) (int, int, error) {
	return fd.writeMsg(b, oob, a)
}
func (fd *netFD) writeMsgInet6(b, oob []byte, a *inet6) (int, int, error) {
	return fd.writeMsg(b, oob, a)
}

func (fd *netFD) writeMsg(b, oob []byte, to syscall.Sockaddr) (size, _ int, err error) {
	if fd.fakeNetFD != nil {
		return fd.fakeNetFD.writeMsg(b, oob, to)
	}
	if a, _ := to.(*inet4); a != nil {
		size, err = fd.writeToInet4(b, a)
	} else if a, _ := to.(*inet6); a != nil {
		size, err = fd.writeToInet6(b, a)
	} else {
		size, err = fd.send(b, nil, 0)
	}
	return
}
