#include "textflag.h"
#include "instructions.h"

// LOAD_GRAY_WEIGHTS puts the weights of red, green and blue into V28 to V30.
#define LOAD_GRAY_WEIGHTS \
	MOVD $19595, R3 \
	VDUP R3, V28.H8 \
	MOVD $38470, R3 \
	VDUP R3, V29.H8 \
	MOVD $7471, R3  \
	VDUP R3, V30.H8

// GRAY widens the RGB channels of eight pixels from V0-V2 into V4-V6, and sets V7 to their luma.
#define GRAY \
	VUXTL V0.B8, V4.H8   \
	VUXTL V1.B8, V5.H8   \
	VUXTL V2.B8, V6.H8   \
	UMULL_4S(28, 4, 16)  \
	UMULL2_4S(28, 4, 17) \
	UMLAL_4S(29, 5, 16)  \
	UMLAL2_4S(29, 5, 17) \
	UMLAL_4S(30, 6, 16)  \
	UMLAL2_4S(30, 6, 17) \
	RSHRN_4H(16, 16, 7)  \
	RSHRN2_8H(16, 17, 7)

// func SumGray(pix []byte) uint64
TEXT ·SumGray(SB), NOSPLIT, $0-32
	MOVD  pix_base+0(FP), R0
	MOVD  pix_len+8(FP), R1
	LOAD_GRAY_WEIGHTS
	VMOVI $0, V31.B16

pixels:
	VLD4.P  32(R0), [V0.B8, V1.B8, V2.B8, V3.B8]
	GRAY
	VUADDLV V7.H8, V7
	VADD    V7.D2, V31.D2, V31.D2
	SUBS    $32, R1
	BGT     pixels

	VMOV V31.D[0], R0
	MOVD R0, ret+24(FP)
	RET

// BASE_TO_FLOATS converts the eight 16-bit values in V7 to floats in V16 and V17.
#define BASE_TO_FLOATS \
	VUXTL  V7.H4, V16.S4 \
	VUXTL2 V7.H8, V17.S4 \
	UCVTF_4S(16, 16)     \
	UCVTF_4S(17, 17)

// BLEND computes base + (values-base)*factor + bias for eight 16-bit values, and saturates the results to
// bytes. V7 holds the base, V16 and V17 hold the base as floats, V31 holds the factor, and V27 holds the bias.
#define BLEND(values, bytes) \
	USUBL_4S(7, values, 18)      \
	USUBL2_4S(7, values, 19)     \
	SCVTF_4S(18, 18)             \
	SCVTF_4S(19, 19)             \
	VMOV  V16.B16, V20.B16       \
	VMOV  V17.B16, V21.B16       \
	VFMLA V31.S4, V18.S4, V20.S4 \
	VFMLA V31.S4, V19.S4, V21.S4 \
	FADD_4S(27, 20, 20)          \
	FADD_4S(27, 21, 21)          \
	FCVTZU_4S(20, 20)            \
	FCVTZU_4S(21, 21)            \
	UQXTN_4H(20, 20)             \
	UQXTN2_8H(21, 20)            \
	UQXTN_8B(20, bytes)

// func BlendGray(pix []byte, factor, bias float32)
TEXT ·BlendGray(SB), NOSPLIT, $0-32
	MOVD  pix_base+0(FP), R0
	MOVD  pix_len+8(FP), R1
	FMOVS factor+24(FP), F31
	VDUP  V31.S[0], V31.S4
	FMOVS bias+28(FP), F27
	VDUP  V27.S[0], V27.S4
	LOAD_GRAY_WEIGHTS

pixels:
	VLD4   (R0), [V0.B8, V1.B8, V2.B8, V3.B8]
	GRAY
	BASE_TO_FLOATS
	BLEND(4, 0)
	BLEND(5, 1)
	BLEND(6, 2)
	VST4.P [V0.B8, V1.B8, V2.B8, V3.B8], 32(R0)
	SUBS   $32, R1
	BGT    pixels
	RET

// ADD_THREE adds three horizontally adjacent pixels to each sum in V4 and V5, and leaves the middle
// pixels in V1. It advances the pointer in line by four pixels.
#define ADD_THREE(line) \
	FMOVQ   8(line), F2          \
	FMOVQ   4(line), F1          \
	FMOVQ.P 16(line), F0         \
	VUADDW  V0.B8, V4.H8, V4.H8  \
	VUADDW2 V0.B16, V5.H8, V5.H8 \
	VUADDW  V1.B8, V4.H8, V4.H8  \
	VUADDW2 V1.B16, V5.H8, V5.H8 \
	VUADDW  V2.B8, V4.H8, V4.H8  \
	VUADDW2 V2.B16, V5.H8, V5.H8

// BLEND_MEAN computes eight weighted means as (sums + 4*centers)/13, and blends centers with them.
#define BLEND_MEAN(centers, sums, bytes) \
	MLA_8H(29, centers, sums) \
	SQDMULH_8H(30, sums, 7)   \
	BASE_TO_FLOATS            \
	BLEND(centers, bytes)

// func BlendSmooth(dst, src []byte, stride int, factor, bias float32)
//
// It computes four pixels at a time, applying the same operations to all 16 bytes.
TEXT ·BlendSmooth(SB), NOSPLIT, $0-64
	MOVD  dst_base+0(FP), R0
	MOVD  dst_len+8(FP), R1
	MOVD  src_base+24(FP), R2
	MOVD  stride+48(FP), R5
	ADD   R5, R2, R3
	ADD   R5, R3, R4
	MOVD  $6, R5              // rounds the mean
	VDUP  R5, V28.H8
	MOVD  $4, R5
	VDUP  R5, V29.H8
	MOVD  $2521, R5           // 1/13 with 15 fractional bits, rounded up
	VDUP  R5, V30.H8
	FMOVS factor+56(FP), F31
	VDUP  V31.S[0], V31.S4
	FMOVS bias+60(FP), F27
	VDUP  V27.S[0], V27.S4

pixels:
	VMOV   V28.B16, V4.B16
	VMOV   V28.B16, V5.B16
	ADD_THREE(R2)
	ADD_THREE(R4)
	ADD_THREE(R3)
	VUXTL  V1.B8, V2.H8
	VUXTL2 V1.B16, V3.H8
	BLEND_MEAN(2, 4, 0)
	BLEND_MEAN(3, 5, 1)
	VST1.P [V0.B8, V1.B8], 16(R0)
	SUBS   $16, R1
	BGT    pixels
	RET

// LOOK_UP_QUARTER looks up the indices below 64 in the next quarter of the table at R5, and then
// subtracts 64 from every index. For an out-of-range index, TBL writes 0, and TBX leaves the result
// unchanged.
#define LOOK_UP_QUARTER(LOOK_UP, indices, results) \
	VLD1.P  64(R5), [V16.B16, V17.B16, V18.B16, V19.B16]                   \
	LOOK_UP indices.B16, [V16.B16, V17.B16, V18.B16, V19.B16], results.B16 \
	VSUB    V31.B16, indices.B16, indices.B16

// MAP_CHANNEL looks up 16 values in a table.
#define MAP_CHANNEL(table, values, results) \
	MOVD table, R5                         \
	LOOK_UP_QUARTER(VTBL, values, results) \
	LOOK_UP_QUARTER(VTBX, values, results) \
	LOOK_UP_QUARTER(VTBX, values, results) \
	LOOK_UP_QUARTER(VTBX, values, results)

// func MapLevels(pix []byte, red, green, blue *[256]byte)
TEXT ·MapLevels(SB), NOSPLIT, $0-48
	MOVD  pix_base+0(FP), R0
	MOVD  pix_len+8(FP), R1
	MOVD  red+24(FP), R2
	MOVD  green+32(FP), R3
	MOVD  blue+40(FP), R4
	VMOVI $64, V31.B16

block:
	VLD4   (R0), [V0.B16, V1.B16, V2.B16, V3.B16]
	MAP_CHANNEL(R2, V0, V4)
	MAP_CHANNEL(R3, V1, V5)
	MAP_CHANNEL(R4, V2, V6)
	VMOV   V3.B16, V7.B16
	VST4.P [V4.B16, V5.B16, V6.B16, V7.B16], 64(R0)
	SUBS   $64, R1
	BGT    block
	RET
