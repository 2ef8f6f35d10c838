package kafka

import (
	"net"
	"testing"
	"testing/synctest"
	"time"
)

func TestASilentBrokerCostsOneHandshakeTimeoutAndASlowRequestNone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const timeout = 10 * time.Second

		var server net.Conn

		guard := &handshakeGuard{timeout: timeout, dial: func(string, string) (client net.Conn, _ error) {
			client, server = net.Pipe()

			return client, nil
		}}
		dial := func(addr string) net.Conn {
			conn, err := guard.Dial("tcp", addr)
			if err != nil {
				t.Fatal(err)
			}

			return conn
		}

		begin := time.Now()
		if _, err := dial("frozen").Read(make([]byte, 1)); err == nil || time.Since(begin) != timeout {
			t.Errorf("the first read ended after %s with %v", time.Since(begin), err)
		}

		if _, err := guard.Dial("tcp", "frozen"); err == nil {
			t.Error("the silent broker is dialed again at once")
		}

		healthy := dial("healthy")

		go func(server net.Conn) {
			_, _ = server.Write([]byte{1})
			time.Sleep(3 * timeout)
			_, _ = server.Write([]byte{2})
		}(server)

		for range 2 {
			if _, err := healthy.Read(make([]byte, 1)); err != nil {
				t.Fatal(err)
			}
		}

		dial("frozen").Close() // it gets another chance
	})
}
