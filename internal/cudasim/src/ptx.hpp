// The instructions of PTX that the kernels use, for the code that ptx.awk
// writes. If a new kernel needs another one, add it here.
#pragma once
#include <cmath>

#include "kernel.hpp"

typedef uint8_t u8;
typedef uint16_t u16, b16;
typedef uint32_t u32, b32;
typedef uint64_t u64, b64;
typedef int8_t s8;
typedef int16_t s16;
typedef int32_t s32;
typedef int64_t s64;
typedef float f32;
typedef double f64;
typedef bool pred;

// garbage is in a register that nothing has written. It is a NaN of both sizes.
const reg garbage = 0x7ff8dead7fc0dead;

#define INLINE static inline __attribute__((always_inline))

// value returns the low bits of a register as a T.
template <class T> INLINE T value(reg r) {
	if constexpr (std::is_same_v<T, f32>) return __builtin_bit_cast(T, (u32)r);
	else if constexpr (std::is_same_v<T, f64>) return __builtin_bit_cast(T, r);
	else return (T)r;
}

// bits is the reverse of value. It extends the sign of an integer, as a load
// into a wider register does.
template <class T> INLINE reg bits(T v) {
	if constexpr (std::is_same_v<T, f32>) return __builtin_bit_cast(u32, v);
	else if constexpr (std::is_same_v<T, f64>) return __builtin_bit_cast(u64, v);
	else return (reg)v;
}

// OP defines an instruction with up to three operands of type T, named a, b and
// c. Signed integers wrap, since the script run compiles with -fwrapv.
#define OP(name, Result, formula)                                          \
	template <class T> INLINE reg op_##name(reg x, reg y = 0, reg z = 0) { \
		[[maybe_unused]] const T a = value<T>(x);                          \
		[[maybe_unused]] const T b = value<T>(y);                          \
		[[maybe_unused]] const T c = value<T>(z);                          \
		return bits<Result>(formula);                                      \
	}

OP(mov, T, a)
OP(ld_param, T, a)
OP(cvta_to_global, T, a)
OP(selp, T, z ? a : b)

// The mode rn rounds to the nearest value, as the host does. Without it, a GPU
// may also fuse a product and a sum, which the simulator never does.
OP(add, T, a + b)
OP(add_rn, T, a + b)
OP(sub, T, a - b)
OP(mul, T, a * b)
OP(mul_rn, T, a * b)
OP(mul_lo, T, a * b)
OP(mul_wide, u64, (u64)a * (u64)b)
OP(mul_hi, T, (std::conditional_t<std::is_signed_v<T>, __int128, unsigned __int128>)a * b >> 8 * sizeof a)
OP(mad_lo, T, a * b + c)
OP(fma_rn, T, std::fma(a, b, c))
OP(ex2_approx_ftz, T, std::exp2(a))
OP(div, T, a / b)
OP(div_rn, T, a / b)
OP(rem, T, a % b)
OP(rcp_rn, T, 1 / a)
OP(sqrt_rn, T, std::sqrt(a))
OP(neg, T, -a)
OP(abs, T, std::abs(a))
OP(min, T, a < b || b != b ? a : b)
OP(max, T, a > b || b != b ? a : b)

OP(and, T, a & b)
OP(or, T, a | b)
OP(xor, T, a ^ b)
OP(not, T, a ^ (T)-1)

// A shift by the width or more moves all bits out, which C++ doesn't promise.
OP(shl, T, (u32)y < 8 * sizeof a ? a << (u32)y : 0)
OP(shr, T, (u32)y < 8 * sizeof a ? a >> (u32)y : a >> (8 * sizeof a - 1) >> 1)

// A comparison with a NaN is false, unless its name ends with u for unordered.
OP(setp_eq, pred, a == b)
OP(setp_ne, pred, a < b || a > b)
OP(setp_lt, pred, a < b)
OP(setp_le, pred, a <= b)
OP(setp_gt, pred, a > b)
OP(setp_ge, pred, a >= b)
OP(setp_neu, pred, a != b)
OP(setp_gtu, pred, !(a <= b))
OP(setp_ltu, pred, !(a >= b))
OP(setp_leu, pred, !(a > b))
OP(setp_geu, pred, !(a < b))
OP(setp_nan, pred, std::isunordered(a, b))
OP(setp_num, pred, !std::isunordered(a, b))

template <class To, class From> INLINE reg op_cvt(reg x) { return bits((To)value<From>(x)); }
template <class To, class From> INLINE reg op_cvt_rn(reg x) { return op_cvt<To, From>(x); }
template <class To, class From> INLINE reg op_cvt_sat(reg x) { return bits<To>(value<From>(x) > 0 ? std::min<From>(value<From>(x), 1) : 0); }

// The mode rm rounds down.
template <class T> INLINE reg op_fma_rm(reg x, reg y, reg z) {
	const long double exact = (long double)value<T>(x) * value<T>(y) + value<T>(z);
	const T nearest = exact;
	return bits(nearest > exact ? std::nextafter(nearest, -INFINITY) : nearest);
}

// The approximate reciprocal has only the high half of a double. An exact one
// would hide a fault in the instructions that refine it.
template <class T> INLINE reg op_rcp_approx_ftz(reg x) {
	static_assert(std::is_same_v<T, f64>);
	const reg high = 0xffffffff00000000;
	return op_rcp_rn<T>(x & high) & high;
}

INLINE reg join_halves(reg low, reg high) { return (u32)low | high << 32; }

INLINE void split_halves(reg &low, reg &high, reg x) {
	low = (u32)x;
	high = x >> 32;
}

// bfi inserts the low bits of x into y, at a position and with a length.
template <class T> INLINE reg op_bfi(reg x, reg y, reg position, reg length) {
	const T mask = (((T)1 << length) - 1) << position;
	return ((T)y & ~mask) | ((T)x << position & mask);
}

// prmt selects four bytes of x and y, each by four bits of selector. The highest of those repeats the byte's sign.
template <class T> INLINE reg op_prmt(reg x, reg y, reg selector) {
	u32 result = 0;
	for (int i = 0; i < 4; i++, selector >>= 4) {
		const s8 byte = join_halves(x, y) >> 8 * (selector & 7);
		result |= (u32)(u8)(selector & 8 ? byte >> 7 : byte) << 8 * i;
	}
	return result;
}

INLINE u32 round_to_bfloat16(u32 x) { return std::isnan(value<f32>(x)) ? 0x7fff : (x + 0x7fff + (x >> 16 & 1)) >> 16; }

template <class T> INLINE reg op_cvt_rn_bf16x2(reg high, reg low) { return round_to_bfloat16(high) << 16 | round_to_bfloat16(low); }

// Each of the next functions returns the host's address for an access in one kind of memory. The host would accept a
// misaligned address, but a GPU doesn't.

__attribute__((noinline)) static char *global_address(const Thread &thread, reg address, size_t bytes, bool writes) {
	if (address % bytes) fail(thread, "uses a misaligned address");
	for (int i = 0; i < thread.launch->range_count; i++) {
		const cudasim_range &r = thread.launch->ranges[i];
		if (address >= r.at && address + bytes <= r.at + r.bytes && writes <= r.writes) return (char *)address;
	}
	fail(thread, writes ? "writes memory that its USES line does not list" : "reads memory that its USES line does not list");
}

INLINE char *global_nc_address(const Thread &thread, reg address, size_t bytes, bool) { return global_address(thread, address, bytes, false); }

INLINE char *shared_address(const Thread &thread, reg address, size_t bytes, bool) {
	if (address % bytes || address + bytes > shared_bytes) fail(thread, "uses an invalid address in shared memory");
	return thread.shared + address;
}

// ACCESS defines the loads and stores for a kind of memory. Each has one register, or a vector of them.
#define ACCESS(space)                                                                                   \
	template <class T> INLINE void op_ld_##space(const Thread &thread, reg address, auto &...registers) { \
		const T *from = (T *)space##_address(thread, address, sizeof(T) * sizeof...(registers), false);     \
		((registers = bits(*from++)), ...);                                                                 \
	}                                                                                                     \
	template <class T> INLINE void op_st_##space(const Thread &thread, reg address, auto... registers) {  \
		T *to = (T *)space##_address(thread, address, sizeof(T) * sizeof...(registers), true);              \
		((*to++ = value<T>(registers)), ...);                                                               \
	}

ACCESS(global)
ACCESS(global_nc)
ACCESS(shared)

// Only one thread runs at a time, so atomic instructions need no lock.
template <class T> INLINE void op_atom_global_add(const Thread &thread, reg &old, reg address, reg x) {
	op_ld_global<T>(thread, address, old);
	op_st_global<T>(thread, address, op_add<T>(old, x));
}
