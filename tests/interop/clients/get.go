// Prints a web server's response, using Go's own DNS resolver.
package main

import (
	"io"
	"net/http"
	"os"
)

func main() {
	answer, err := http.Get("http://" + os.Args[1] + "/")
	if err != nil {
		panic(err)
	}
	io.Copy(os.Stdout, answer.Body)
}
