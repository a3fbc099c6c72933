// A server that uses each adapted part of Go's library. With GRACEFUL set, it takes signals.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"runtime"
	"strings"
	"syscall"
	"time"
)

func handle(path string, answer func(*http.Request) (any, error)) {
	http.HandleFunc(path, func(w http.ResponseWriter, r *http.Request) {
		result, err := answer(r)
		if err != nil {
			result = err
		}
		fmt.Fprint(w, result)
	})
}

func get(r *http.Request) (any, error) {
	response, err := http.Get(r.URL.RawQuery)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	return string(body), err
}

func datagram(*http.Request) (any, error) {
	server, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		return nil, err
	}
	defer server.Close()
	client, err := net.Dial("udp", server.LocalAddr().String())
	if err != nil {
		return nil, err
	}
	defer client.Close()
	buffer := make([]byte, 9)
	client.Write([]byte("ping"))
	size, from, err := server.ReadFrom(buffer)
	if err != nil {
		return nil, err
	}
	server.WriteTo(append(buffer[:size], '!'), from)
	size, err = client.Read(buffer)
	return string(buffer[:size]), err
}

func main() {
	http.Handle("/pages/", http.FileServer(http.Dir(".")))
	handle("/get", get)
	handle("/udp", datagram)
	handle("/contracts", contracts)
	handle("/beside", func(*http.Request) (any, error) {
		_, source, _, _ := runtime.Caller(0)
		page, err := os.ReadFile(filepath.Join(source, "../../../pages/index.txt"))
		return string(page), err
	})
	handle("/write", func(*http.Request) (any, error) {
		return "written", errors.Join(os.MkdirAll("logs", 0o755), os.WriteFile("logs/a.log", nil, 0o644))
	})
	handle("/hostname", func(*http.Request) (any, error) { return os.Hostname() })
	handle("/panic", func(*http.Request) (any, error) { panic("on purpose") })
	handle("/peer", func(r *http.Request) (any, error) { return r.RemoteAddr, nil })
	handle("/echo", func(r *http.Request) (any, error) {
		body, err := io.ReadAll(r.Body)
		return string(body), err
	})
	handle("/zones", func(*http.Request) (any, error) {
		zone, err := time.LoadLocation("Asia/Tokyo")
		return time.Unix(0, 0).Format("15:04 ") + time.Unix(0, 0).In(zone).Format("15:04"), err
	})
	handle("/nested", func(*http.Request) (any, error) {
		var value any
		return "parsed", json.Unmarshal([]byte(strings.Repeat("[", 10000)+strings.Repeat("]", 10000)), &value)
	})
	handle("/slow", func(*http.Request) (any, error) {
		log.Print("a slow request began")
		time.Sleep(3 * time.Second)
		return "finished", nil
	})
	server := &http.Server{Addr: ":3000"}
	if os.Getenv("GRACEFUL") == "" {
		log.Fatal(server.ListenAndServe())
	}
	stopping, cancel := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	go func() {
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			log.Fatal(err)
		}
	}()
	<-stopping.Done()
	cancel()
	log.Print("shut down: ", server.Shutdown(context.Background()))
}
