// S3serve is an S3 server in memory, for end-to-end tests that need an archive but do not test the
// protocol. Every bucket exists, none has versions, and signatures are not checked. It listens on a
// free port of the loopback interface, and prints its URL.
package main

import (
	"bytes"
	"crypto/md5"
	"encoding/xml"
	"flag"
	"fmt"
	"io"
	"log"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"
)

type object struct {
	Key          string
	Size         int
	LastModified time.Time
	ETag         string
	body         []byte
}

type server struct {
	mu      sync.Mutex
	objects map[string]object // by "/BUCKET/KEY"
}

func main() {
	rate := flag.Int64("rate", 0, "bytes per second that all answers share; 0: no limit")
	flag.Parse()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		log.Fatal(err)
	}
	if *rate > 0 {
		l = &line{Listener: l, rate: *rate}
	}
	fmt.Printf("http://%s\n", l.Addr())
	log.Fatal(http.Serve(l, &server{objects: map[string]object{}}))
}

func refuse(w http.ResponseWriter, status int, code string) {
	w.WriteHeader(status)
	fmt.Fprintf(w, "<Error><Code>%s</Code><Message>%[1]s</Message></Error>", code)
}

func (s *server) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		refuse(w, http.StatusBadRequest, "IncompleteBody")
		return
	}
	bucket, key, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	query := r.URL.Query()
	s.mu.Lock()
	defer s.mu.Unlock()
	o, exists := s.objects[r.URL.Path]
	switch {
	case query.Has("location"):
		fmt.Fprint(w, "<LocationConstraint/>")
	case query.Has("list-type"):
		s.list(w, "/"+bucket+"/"+query.Get("prefix"))
	case key == "" || query.Has("retention"):
		refuse(w, http.StatusNotImplemented, "NotImplemented")
	case r.Method == http.MethodPut:
		o = object{Key: key, Size: len(body), LastModified: time.Now().UTC(), ETag: fmt.Sprintf(`"%x"`, md5.Sum(body)), body: body}
		s.objects[r.URL.Path] = o
		w.Header().Set("ETag", o.ETag)
	case r.Method == http.MethodDelete:
		delete(s.objects, r.URL.Path)
		w.WriteHeader(http.StatusNoContent)
	case !exists:
		refuse(w, http.StatusNotFound, "NoSuchKey")
	default:
		w.Header().Set("ETag", o.ETag)
		s.mu.Unlock() // a slow reader must not hold up the others
		defer s.mu.Lock()
		http.ServeContent(w, r, "", o.LastModified, bytes.NewReader(o.body))
	}
}

func (s *server) list(w io.Writer, prefix string) {
	var result struct {
		XMLName  xml.Name `xml:"ListBucketResult"`
		Contents []object
	}
	for _, path := range slices.Sorted(maps.Keys(s.objects)) {
		if strings.HasPrefix(path, prefix) {
			result.Contents = append(result.Contents, s.objects[path])
		}
	}
	if err := xml.NewEncoder(w).Encode(result); err != nil {
		log.Print(err)
	}
}
