package main

import (
	"testing"

	"github.com/fencelock/fencelock/internal/testshort"
)

func TestMain(m *testing.M) {
	testshort.ByDefault()
	m.Run()
}
