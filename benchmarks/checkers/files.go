// Checks Jepsen's files with the Go checker porcupine, as its user would: one event a line, in a log or in EDN.
package main

import (
	"bufio"
	"fmt"
	"math"
	"os"
	"regexp"
	"strconv"
	"strings"

	"github.com/anishathalye/porcupine"
)

// The groups are process, type, f, key and value.
var (
	inLog = regexp.MustCompile(`jepsen\.util - (\d+)\s+:(\w+)\s+:(\w+)\s+()(.*)`)
	inEdn = regexp.MustCompile(`^\{:process (\d+), :type :(\w+), :f :(\w+), :key "?(\w+)"?, :value (.*)\}`)
)

func integer(text string) int {
	if number, err := strconv.Atoi(text); err == nil {
		return number
	}
	return -1 // nil
}

func (c *call) take(value string) {
	switch c.Op {
	case "cas":
		expected, written, _ := strings.Cut(strings.Trim(value, "[]"), " ")
		c.Expect, c.Value, c.Swapped = integer(expected), integer(written), true
	case "read", "write":
		c.Value = integer(value)
	default:
		c.Text = strings.Trim(value, `"`)
	}
}

func checkFile(path string) (bool, error) {
	file, err := os.Open(path)
	if err != nil {
		return false, err
	}
	defer file.Close()
	pattern, model := inEdn, register()
	if strings.HasSuffix(path, ".log") {
		pattern = inLog
	} else if strings.HasSuffix(path, ".txt") {
		model = kv()
	}
	model.Partition = kv().Partition
	var operations []porcupine.Operation
	running, lines := map[string]*call{}, bufio.NewScanner(file)
	add := func(c *call, end int64) {
		unknown := end == math.MaxInt64
		if !unknown || (c.Op != "read" && c.Op != "get") {
			operations = append(operations, porcupine.Operation{Input: c, Call: c.Start, Output: unknown, Return: end})
		}
	}
	for now := int64(0); lines.Scan(); now++ {
		event := pattern.FindStringSubmatch(lines.Text())
		if event == nil {
			continue
		}
		process, kind, value := event[1], event[2], event[5]
		c := running[process]
		delete(running, process)
		switch kind {
		case "invoke":
			running[process] = &call{Start: now, Op: event[3], Key: event[4]}
			running[process].take(value)
		case "ok":
			c.take(value)
			add(c, now)
		case "info":
			add(c, math.MaxInt64)
		}
	}
	for _, c := range running {
		add(c, math.MaxInt64)
	}
	return porcupine.CheckOperations(model, operations), lines.Err()
}

func checkFiles(paths []string) {
	for _, path := range paths {
		valid, err := checkFile(path)
		if err != nil {
			fmt.Fprintln(os.Stderr, err)
			os.Exit(1)
		}
		fmt.Println(map[bool]string{true: "VALID:", false: "INVALID:"}[valid], path)
	}
}
