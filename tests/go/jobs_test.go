package main

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"path"
	"sync"
)

// The gateway gets the first publish and the first settle, but their responses are lost.
func Example() {
	gateway, err := url.Parse(gateways[0])
	if err != nil {
		panic(err)
	}
	var seen sync.Map
	proxy := httptest.NewServer(http.HandlerFunc(func(response http.ResponseWriter, request *http.Request) {
		forward := httputil.NewSingleHostReverseProxy(gateway)
		forward.Transport = client.Transport
		name := path.Base(request.URL.Path)
		if _, isRepeated := seen.LoadOrStore(name, true); !isRepeated && (name == "records" || name == "settle") {
			forward.ServeHTTP(httptest.NewRecorder(), request)
			fmt.Println("lost the response to", name)
			panic(http.ErrAbortHandler)
		}
		forward.ServeHTTP(response, request)
	}))
	defer proxy.Close()
	gateways = []string{proxy.URL}

	main()

	var group struct {
		Partitions []struct{ Committed, Lag int64 }
	}
	call("GET", "groups/resize", nil, &group)
	fmt.Printf("%+v\n", group.Partitions)
	// Output:
	// lost the response to records
	// stored at offset 0
	// resized cat.png
	// lost the response to settle
	// [{Committed:1 Lag:0}]
}
