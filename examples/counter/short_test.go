package main

import (
	"testing"

	"github.com/fencelock/fencelock/internal/test/testshort"
)

func TestMain(m *testing.M) {
	testshort.ByDefault()
	m.Run()
}
