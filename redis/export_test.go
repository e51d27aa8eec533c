package redis

// FenceLua is the embedded text of fence.lua. A test that changes it must not be parallel.
var FenceLua = &fenceLua
