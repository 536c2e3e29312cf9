// Conversions between the number formats of the simulated libraries.
#ifndef NUMBERS_H
#define NUMBERS_H

#include <stdint.h>
#include <string.h>

static inline float from_bf16(uint16_t v) {
	uint32_t bits = (uint32_t)v << 16;
	float f;
	memcpy(&f, &bits, 4);
	return f;
}

// to_bf16 rounds to the nearest bfloat16, with ties to even.
static inline uint16_t to_bf16(float f) {
	uint32_t bits;
	memcpy(&bits, &f, 4);
	if (f != f) return (uint16_t)(bits >> 16 | 0x40);
	return (uint16_t)((bits + 0x7fff + (bits >> 16 & 1)) >> 16);
}

// round_to_tf32 rounds to 11 significant bits, with ties away from zero, as PTX's cvt.rna.tf32.f32 does.
static inline float round_to_tf32(float f) {
	uint32_t bits;
	memcpy(&bits, &f, 4);
	bits = f != f ? bits : (bits + 0x1000) & ~0x1fffu;
	memcpy(&f, &bits, 4);
	return f;
}

// load_number returns element i of an array of float32 (size 4) or bfloat16 (size 2).
static inline float load_number(const void *array, size_t size, size_t i) {
	return size == 4 ? ((const float *)array)[i] : from_bf16(((const uint16_t *)array)[i]);
}

static inline void store_number(void *array, size_t size, size_t i, float value) {
	if (size == 4) ((float *)array)[i] = value;
	else ((uint16_t *)array)[i] = to_bf16(value);
}

#endif
