//go:build format1 || format2 || format3

package backends

import "github.com/fencelock/fencelock/redis"

// countInRedis offers no Increment, because the fence of these formats has no Get.
func (*backend) countInRedis(*redis.Fence) {}
