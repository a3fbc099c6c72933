// What Go documents for its packages net and os/signal. Each check also passes on Linux.

package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"sync/atomic"
	"syscall"
	"time"
)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// connected returns both ends of a connection to the listener's wildcard address.
func connected(listener net.Listener) (near, far *net.TCPConn) {
	near = must(net.Dial("tcp", listener.Addr().String())).(*net.TCPConn)
	return near, must(listener.Accept()).(*net.TCPConn)
}

func writeUntilError(to net.Conn) (err error) {
	for part := make([]byte, 1<<16); err == nil; {
		_, err = to.Write(part)
	}
	return err
}

// contracts returns the checks that fail.
func contracts(*http.Request) (any, error) {
	var broken []string
	expect := func(name string, err error, wanted ...error) {
		for _, it := range wanted {
			if errors.Is(err, it) {
				return
			}
		}
		broken = append(broken, fmt.Sprint(name, ": ", err))
	}
	holds := func(name string, isTrue bool) {
		if !isTrue {
			broken = append(broken, name)
		}
	}
	soon := func() time.Time { return time.Now().Add(20 * time.Millisecond) }
	listener := must(net.Listen("tcp", ":0")).(*net.TCPListener)
	address, buffer := listener.Addr().String(), make([]byte, 9)
	_, err := net.Listen("tcp", address)
	expect("second listener", err, syscall.EADDRINUSE)
	_, port, _ := net.SplitHostPort(address)
	_, err = net.Listen("tcp4", ":"+port)
	expect("second listener for IPv4", err, syscall.EADDRINUSE)
	for _, host := range []string{"127.0.0.1", "::1", "0.0.0.0", "::"} {
		client, err := net.Dial("tcp", net.JoinHostPort(host, port))
		expect("a client of "+host, err, nil)
		if err == nil {
			server := must(listener.Accept())
			holds("the address of a client of "+host, client.LocalAddr().String() == server.RemoteAddr().String())
			client.Close()
			server.Close()
		}
	}

	near, far := connected(listener)
	holds("addresses", near.LocalAddr().String() == far.RemoteAddr().String())
	expect("options", errors.Join(near.SetNoDelay(true), near.SetKeepAlive(true), near.SetLinger(-1),
		near.SetKeepAlivePeriod(time.Minute), near.SetReadBuffer(1<<16), near.SetWriteBuffer(1<<16)), nil)
	far.SetReadDeadline(soon())
	_, err = far.Read(buffer)
	expect("read deadline", err, os.ErrDeadlineExceeded)
	far.SetReadDeadline(time.Time{})
	near.Write([]byte("ping"))
	near.CloseWrite()
	far.Write(must(io.ReadAll(far)))
	far.Close()
	holds("half-close", string(must(io.ReadAll(near))) == "ping")
	_, err = near.Write(buffer)
	expect("write after CloseWrite", err, syscall.EPIPE)
	near.Close()

	near, far = connected(listener)
	near.SetWriteDeadline(soon())
	expect("write deadline", writeUntilError(near), os.ErrDeadlineExceeded)
	near.SetWriteDeadline(time.Time{})
	far.Close()
	expect("write to a closed peer", writeUntilError(near), syscall.EPIPE, syscall.ECONNRESET)
	near.Close()

	near, far = connected(listener)
	time.AfterFunc(time.Millisecond, func() { near.Close() })
	_, err = near.Read(buffer)
	expect("Close during Read", err, net.ErrClosed)
	far.Close()

	near, far = connected(listener)
	var hasRead atomic.Bool
	go func() { far.Read(buffer); hasRead.Store(true) }()
	runtime.Gosched()
	near.Write(buffer[:1])
	for start := time.Now(); !hasRead.Load() && time.Since(start) < 5*time.Second; {
		runtime.Gosched()
	}
	holds("Read beside a busy goroutine", hasRead.Load())
	near.Close()
	far.Close()

	listener.SetDeadline(soon())
	_, err = listener.Accept()
	expect("accept deadline", err, os.ErrDeadlineExceeded)
	listener.Close()
	_, err = net.Dial("tcp", address)
	expect("closed port", err, syscall.ECONNREFUSED)
	onlyIPv4 := must(net.Listen("tcp4", ":"+port))
	_, err = net.Listen("tcp", ":"+port)
	expect("second listener for both families", err, syscall.EADDRINUSE)
	must(net.Listen("tcp6", ":"+port)).Close()
	onlyIPv4.Close()

	cancelled, cancel := context.WithCancel(context.Background())
	cancel()
	_, err = new(net.Dialer).DialContext(cancelled, "tcp", address)
	expect("cancelled dial", err, context.Canceled)
	var lookup *net.DNSError
	_, err = net.LookupHost("two words")
	holds("invalid name", errors.As(err, &lookup) && lookup.IsNotFound)
	holds("localhost", must(net.LookupIP("localhost"))[0].IsLoopback())

	signal.Ignore(syscall.SIGHUP)
	holds("Ignored", signal.Ignored(syscall.SIGHUP) && !signal.Ignored(syscall.SIGUSR1))
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1)
	defer signal.Stop(signals)
	for _, it := range []syscall.Signal{0, syscall.SIGHUP, syscall.SIGUSR1} {
		expect("own signal", must(os.FindProcess(os.Getpid())).Signal(it), nil)
	}
	holds("Notify", <-signals == syscall.SIGUSR1)
	return broken, nil
}
